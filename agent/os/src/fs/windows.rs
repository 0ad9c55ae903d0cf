//! Windows files: durable renames, locks and file identity.
//!
//! A virus scanner or backup program may hold any file open for a moment without sharing it, so
//! the functions that rename, remove or flush by name retry.

mod access;

pub use access::{
    check_service_program, check_trusted_directory, check_trusted_file, check_trusted_program,
    create_private_directory, is_private, prepare_service_data, repair_service_directory,
};

use super::FileMode;
use crate::acl::{Descriptor, personal_sddl, private_sddl};
use crate::windows::{check, code, owned, wide};
use std::ffi::OsString;
use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::windows::fs::OpenOptionsExt as _;
use std::os::windows::io::AsRawHandle as _;
use std::path::{Component, Path, Prefix};
use std::ptr::null_mut;
use std::time::Duration;
use windows_sys::Win32::Foundation::{
    ERROR_ACCESS_DENIED, ERROR_DELETE_PENDING, ERROR_DIR_NOT_EMPTY, ERROR_INVALID_FUNCTION,
    ERROR_LOCK_VIOLATION, ERROR_NOT_SUPPORTED, ERROR_SHARING_VIOLATION, ERROR_USER_MAPPED_FILE,
    GENERIC_WRITE,
};
use windows_sys::Win32::Storage::FileSystem::{
    BY_HANDLE_FILE_INFORMATION, CREATE_NEW, CreateFileW, FILE_ATTRIBUTE_NORMAL,
    FILE_FLAG_BACKUP_SEMANTICS, FILE_FLAG_OPEN_REPARSE_POINT, FILE_READ_ATTRIBUTES,
    FILE_SHARE_DELETE, FILE_SHARE_READ, FILE_SHARE_WRITE, GetDiskFreeSpaceExW,
    GetFileInformationByHandle, LOCKFILE_EXCLUSIVE_LOCK, LOCKFILE_FAIL_IMMEDIATELY, LockFileEx,
    MOVEFILE_REPLACE_EXISTING, MOVEFILE_WRITE_THROUGH, MoveFileExW, READ_CONTROL, WRITE_DAC,
    WRITE_OWNER,
};
use windows_sys::Win32::System::IO::OVERLAPPED;

/// How long an operation waits for another program to close a file.
const RETRY_TIME: Duration = Duration::from_secs(2);
const RETRY_PAUSE_MAX: Duration = Duration::from_millis(100);
/// The upper half of the offset of the locked byte. Windows denies access to locked bytes, so it
/// lies beyond the end of any file.
const LOCK_OFFSET_HIGH: u32 = 1 << 30;

/// Repeats `operation` while it fails in a way that an open handle of another program can cause.
fn retry<T>(mut operation: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    let (deadline, mut pause) = (crate::boot_now() + RETRY_TIME, Duration::from_millis(1));
    loop {
        let error = match operation() {
            Ok(done) => return Ok(done),
            Err(error) => error,
        };
        let (ERROR_ACCESS_DENIED
        | ERROR_SHARING_VIOLATION
        | ERROR_LOCK_VIOLATION
        | ERROR_DELETE_PENDING
        | ERROR_DIR_NOT_EMPTY
        | ERROR_USER_MAPPED_FILE) = code(&error)
        else {
            return Err(error);
        };
        if crate::boot_now() >= deadline {
            let message = format!(
                "{error}: check that the file is writable and that no other program, such as a virus scanner, keeps it open"
            );
            return Err(io::Error::new(error.kind(), message));
        }
        std::thread::sleep(pause);
        pause = RETRY_PAUSE_MAX.min(pause * 2);
    }
}

/// The path for a Win32 function. The prefix `\\?\` lifts the limit of 260 characters.
fn wide_path(path: &Path) -> io::Result<Vec<u16>> {
    let path = std::path::absolute(path)?;
    let mut text = OsString::new();
    if let Some(Component::Prefix(prefix)) = path.components().next()
        && let Prefix::Disk(_) = prefix.kind()
    {
        text.push(r"\\?\");
    }
    text.push(path);
    Ok(wide(text))
}

/// Renames a file or directory durably. It replaces an existing file.
///
/// # Errors
/// An I/O error, or another program keeps either file open for more than 2 seconds.
pub fn rename(from: &Path, to: &Path) -> io::Result<()> {
    let (wide_from, wide_to) = (wide_path(from)?, wide_path(to)?);
    let replace = if from.is_dir() {
        0
    } else {
        MOVEFILE_REPLACE_EXISTING
    };
    let flags = replace | MOVEFILE_WRITE_THROUGH;
    retry(|| {
        // SAFETY: both paths end with NUL.
        match check(unsafe { MoveFileExW(wide_from.as_ptr(), wide_to.as_ptr(), flags) }) {
            // `MoveFileExW` never replaces an open file. The standard library does if the file is
            // shared for deletion, but it does not write through.
            Err(error) if code(&error) == ERROR_ACCESS_DENIED => {
                fs::rename(from, to).map(|()| true)
            }
            moved => moved.map(|()| false),
        }
    })
    .and_then(|needs_sync| match needs_sync {
        true => sync_directory(super::directory_of(to)),
        false => Ok(()),
    })
}

/// Removes a file.
///
/// # Errors
/// An I/O error, or another program keeps the file open for more than 2 seconds.
pub fn remove_file(path: &Path) -> io::Result<()> {
    retry(|| fs::remove_file(path))
}

/// Removes a directory and its contents.
///
/// # Errors
/// As for [`remove_file`].
pub fn remove_dir_all(path: &Path) -> io::Result<()> {
    retry(|| fs::remove_dir_all(path))
}

/// Opens an existing file in order to sync it, for which Windows requires write access.
///
/// # Errors
/// As for [`remove_file`].
pub fn open_to_sync(path: &Path) -> io::Result<File> {
    retry(|| File::options().write(true).open(path))
}

/// Creates a new file for writing that only administrators and this process's user can open.
///
/// # Errors
/// The file exists or cannot be created.
pub fn create_private(path: &Path) -> io::Result<File> {
    create_new(path, &private_sddl(""))
}

/// Like [`create_private`], with the permissions of [`FileMode::Personal`].
///
/// # Errors
/// The file exists or cannot be created.
pub fn create_personal(path: &Path) -> io::Result<File> {
    create_new(path, &personal_sddl())
}

fn create_new(path: &Path, sddl: &str) -> io::Result<File> {
    let (path, descriptor) = (wide_path(path)?, Descriptor::parse(sddl)?);
    let attributes = descriptor.attributes();
    // SAFETY: the path ends with NUL, the descriptor outlives the call, and the result is a new
    // handle or `INVALID_HANDLE_VALUE`.
    let file = unsafe {
        owned(CreateFileW(
            path.as_ptr(),
            GENERIC_WRITE | FILE_READ_ATTRIBUTES | WRITE_DAC | WRITE_OWNER,
            FILE_SHARE_READ | FILE_SHARE_WRITE | FILE_SHARE_DELETE,
            &raw const attributes,
            CREATE_NEW,
            FILE_ATTRIBUTE_NORMAL | FILE_FLAG_OPEN_REPARSE_POINT,
            null_mut(),
        ))
    };
    file.map(File::from)
}

/// Files that are neither private nor like their target inherit the ACL of the directory.
pub(super) fn create_temporary(path: &Path, mode: FileMode, target: &Path) -> io::Result<File> {
    let create = match mode {
        FileMode::Private | FileMode::LikeTarget => create_private,
        FileMode::Personal => create_personal,
        FileMode::Default | FileMode::Readable | FileMode::Executable => {
            return retry(|| File::create(path));
        }
    };
    super::remove_if_exists(path)?;
    // The name of a deleted file stays in use until its last handle is closed.
    let file = retry(|| create(path))?;
    if mode == FileMode::LikeTarget {
        let target = File::options().access_mode(READ_CONTROL).open(target)?;
        Descriptor::of(&target)?.copy_to(&file)?;
    }
    Ok(file)
}

/// Does nothing: a new file inherits the ACL of its directory. See [`create_private_directory`].
pub const fn set_private_umask() {}

/// Does nothing, because a named pipe is not stored in the directory that names it.
///
/// # Errors
/// None.
pub const fn allow_traversal(_directory: &Path) -> io::Result<()> {
    Ok(())
}

/// Makes the entries of a directory durable.
///
/// # Errors
/// An I/O error.
pub fn sync_directory(directory: &Path) -> io::Result<()> {
    let mut options = File::options();
    options.write(true).custom_flags(FILE_FLAG_BACKUP_SEMANTICS);
    match retry(|| options.open(directory))?.sync_all() {
        // File shares cannot flush a directory. They rely on the write-through of `rename`.
        Err(error) if matches!(code(&error), ERROR_INVALID_FUNCTION | ERROR_NOT_SUPPORTED) => {
            Ok(())
        }
        result => result,
    }
}

/// The bytes available to this process's user on the volume of `directory`.
///
/// # Errors
/// The directory is not accessible.
pub fn free_space(directory: &Path) -> io::Result<u64> {
    // The name of a share must end with a backslash.
    let (path, mut free) = (wide_path(&directory.join(""))?, 0);
    // SAFETY: the path ends with NUL, and the two totals are optional.
    check(unsafe { GetDiskFreeSpaceExW(path.as_ptr(), &raw mut free, null_mut(), null_mut()) })?;
    Ok(free)
}

fn information(file: &File) -> io::Result<BY_HANDLE_FILE_INFORMATION> {
    let mut information = BY_HANDLE_FILE_INFORMATION::default();
    // SAFETY: the file is open, and the pointer refers to a local variable.
    check(unsafe { GetFileInformationByHandle(file.as_raw_handle(), &raw mut information) })?;
    Ok(information)
}

/// Whether `path` still names the open file. It does not after log rotation, for example.
///
/// # Errors
/// Any I/O error except that the path does not exist.
pub fn is_same_file(file: &File, path: &Path) -> io::Result<bool> {
    let id = |file| {
        information(file).map(|i| (i.dwVolumeSerialNumber, i.nFileIndexHigh, i.nFileIndexLow))
    };
    match File::options().access_mode(FILE_READ_ATTRIBUTES).open(path) {
        Ok(at_path) => Ok(id(&at_path)? == id(file)?),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        // A deleted file keeps its name, and denies access, while `file` is open.
        Err(error)
            if code(&error) == ERROR_ACCESS_DENIED && information(file)?.nNumberOfLinks == 0 =>
        {
            Ok(false)
        }
        Err(error) => Err(error),
    }
}

/// Opens a regular file without following links.
///
/// # Errors
/// The file cannot be opened, or is a symbolic link, a hard link or a special file.
pub fn open_regular(options: &mut OpenOptions, path: &Path) -> io::Result<File> {
    options.custom_flags(FILE_FLAG_OPEN_REPARSE_POINT);
    let file = retry(|| options.open(path))?;
    if !file.metadata()?.is_file() || information(&file)?.nNumberOfLinks > 1 {
        return Err(super::denied(
            path,
            "is a link or a special file: remove it",
        ));
    }
    Ok(file)
}

/// Locks a file exclusively until it is closed. Returns `false` if it is already locked.
///
/// # Errors
/// The file system does not support locks.
pub fn try_lock(file: &File) -> io::Result<bool> {
    let mut position = OVERLAPPED::default();
    position.Anonymous.Anonymous.OffsetHigh = LOCK_OFFSET_HIGH;
    let flags = LOCKFILE_EXCLUSIVE_LOCK | LOCKFILE_FAIL_IMMEDIATELY;
    // SAFETY: the file is open for synchronous I/O, so `position` is not used after the call.
    match check(unsafe { LockFileEx(file.as_raw_handle(), flags, 0, 1, 0, &raw mut position) }) {
        Err(error) if code(&error) == ERROR_LOCK_VIOLATION => Ok(false),
        locked => locked.map(|()| true),
    }
}
