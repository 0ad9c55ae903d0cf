//! Unix file modes, ownership and locks.

use super::{FileMode, denied};
use crate::users::{self, UserId};
use rustix::fs::{FlockOperation, Mode, OFlags, XattrFlags};
use rustix::io::Errno;
use std::fs::{self, File, Metadata, OpenOptions, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _, fchown};
use std::path::Path;

/// As in `std::fs`.
pub fn rename(from: &Path, to: &Path) -> io::Result<()> {
    std::fs::rename(from, to)
}

/// As in `std::fs`.
pub fn remove_file(path: &Path) -> io::Result<()> {
    std::fs::remove_file(path)
}

/// As in `std::fs`.
pub fn remove_dir_all(path: &Path) -> io::Result<()> {
    std::fs::remove_dir_all(path)
}

const GROUP_OR_OTHERS_WRITE: u32 = 0o022;
/// Users cannot remove each other's files, as in `/tmp`.
const STICKY: u32 = 0o1000;
/// The user in the systemd unit.
const SERVICE_USER: &str = "ha-agent";

pub(super) fn create_temporary(path: &Path, mode: FileMode, target: &Path) -> io::Result<File> {
    if matches!(
        mode,
        FileMode::Private | FileMode::Personal | FileMode::LikeTarget
    ) {
        super::remove_if_exists(path)?;
    }
    let file = match mode {
        FileMode::Private | FileMode::Personal => create_private(path),
        FileMode::LikeTarget => File::options().write(true).create_new(true).open(path),
        _ => File::create(path),
    }?;
    apply_mode(&file, mode, target)?;
    Ok(file)
}

fn apply_mode(file: &File, mode: FileMode, target: &Path) -> io::Result<()> {
    file.set_permissions(match mode {
        FileMode::Default | FileMode::Private | FileMode::Personal => return Ok(()),
        FileMode::Readable => Permissions::from_mode(0o644),
        FileMode::Executable => Permissions::from_mode(0o755),
        FileMode::LikeTarget => return copy_ownership(file, target),
    })
}

/// Changes the owner last: a process with only `CAP_CHOWN` cannot set the mode afterwards.
fn copy_ownership(file: &File, target: &Path) -> io::Result<()> {
    let (new, old) = (file.metadata()?, fs::metadata(target)?);
    let explain = |error: io::Error| {
        let (user, group) = (old.uid(), old.gid());
        let message = format!(
            "cannot give the new file the owner {user} and the group {group} of the old one: {error}"
        );
        io::Error::new(error.kind(), message)
    };
    if new.gid() != old.gid() {
        fchown(file, None, Some(old.gid())).map_err(explain)?;
    }
    copy_acl(file, target)?;
    file.set_permissions(old.permissions())?;
    if new.uid() != old.uid() {
        fchown(file, Some(old.uid()), None).map_err(explain)?;
        // A change of owner clears the setuid and setgid bits.
        if old.mode() & (Mode::SUID | Mode::SGID).bits() != 0 {
            file.set_permissions(old.permissions())?;
        }
    }
    Ok(())
}

/// If `target` has no POSIX ACL, this removes the one that `file` inherited from its directory.
fn copy_acl(file: &File, target: &Path) -> io::Result<()> {
    const ACL: &str = "system.posix_acl_access";
    // The kernel's limit for an extended attribute.
    let mut acl = vec![0_u8; 64 << 10];
    let copied = match rustix::fs::getxattr(target, ACL, &mut acl[..]) {
        Ok(length) => rustix::fs::fsetxattr(file, ACL, &acl[..length], XattrFlags::empty()),
        Err(Errno::NODATA) => rustix::fs::fremovexattr(file, ACL),
        Err(error) => Err(error),
    };
    match copied {
        Ok(()) | Err(Errno::NODATA | Errno::NOTSUP) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

/// Creates a new file for writing that only its owner can open.
///
/// # Errors
/// The file exists or cannot be created.
pub fn create_private(path: &Path) -> io::Result<File> {
    let mut options = File::options();
    options.write(true).create_new(true).mode(0o600).open(path)
}

/// Does nothing: systemd gives the data directory to the service's user.
///
/// # Errors
/// None.
pub const fn prepare_service_data(_path: &Path) -> io::Result<()> {
    Ok(())
}

/// Creates a directory and its missing parents with the process's default mode.
///
/// # Errors
/// The directory cannot be created or fails [`check_trusted_directory`].
pub fn create_private_directory(path: &Path) -> io::Result<()> {
    fs::create_dir_all(path)?;
    check_trusted_directory(path)
}

/// Opens an existing file in order to sync it.
///
/// # Errors
/// The file cannot be opened.
pub fn open_to_sync(path: &Path) -> io::Result<File> {
    File::open(path)
}

/// Whether the file exists and has the mode that [`create_private`] gives it.
pub fn is_private(path: &Path) -> bool {
    fs::metadata(path).is_ok_and(|metadata| metadata.mode() & 0o777 == 0o600)
}

/// Restricts all files that this process creates from now on to their owner.
pub fn set_private_umask() {
    rustix::process::umask(Mode::RWXG | Mode::RWXO);
}

/// Lets other users reach a socket in the directory, but not list the directory.
///
/// # Errors
/// The mode cannot be changed.
pub fn allow_traversal(directory: &Path) -> io::Result<()> {
    fs::set_permissions(directory, Permissions::from_mode(0o711))
}

/// Makes the entries of a directory durable.
///
/// # Errors
/// An I/O error.
pub fn sync_directory(directory: &Path) -> io::Result<()> {
    File::open(directory)?.sync_all()
}

/// The bytes available to unprivileged users on the file system of `directory`.
///
/// # Errors
/// The directory is not accessible.
pub fn free_space(directory: &Path) -> io::Result<u64> {
    let disk = rustix::fs::statvfs(directory)?;
    Ok(disk.f_bavail.saturating_mul(disk.f_frsize))
}

/// Whether `path` still names the open file. It does not after log rotation, for example.
///
/// # Errors
/// Any I/O error except that the path does not exist.
pub fn is_same_file(file: &File, path: &Path) -> io::Result<bool> {
    let id = |metadata: Metadata| (metadata.dev(), metadata.ino());
    match fs::metadata(path) {
        Ok(at_path) => Ok(id(at_path) == id(file.metadata()?)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        Err(error) => Err(error),
    }
}

/// Opens a regular file without following links.
///
/// # Errors
/// The file cannot be opened, or is a symbolic link, a hard link or a special file.
pub fn open_regular(options: &mut OpenOptions, path: &Path) -> io::Result<File> {
    let file = options
        .custom_flags((OFlags::NOFOLLOW | OFlags::NONBLOCK).bits() as i32)
        .open(path)
        .map_err(|error| match Errno::from_io_error(&error) {
            Some(Errno::LOOP) => denied(
                path,
                "is a link, and the agent does not follow symbolic links here: remove it",
            ),
            _ => error,
        })?;
    let metadata = file.metadata()?;
    if !metadata.is_file() || metadata.nlink() > 1 {
        return Err(denied(path, "is a special file or a hard link: remove it"));
    }
    Ok(file)
}

/// Locks a file exclusively until it is closed. Returns `false` if it is already locked.
///
/// # Errors
/// The file system does not support locks.
pub fn try_lock(file: &File) -> io::Result<bool> {
    match rustix::fs::flock(file, FlockOperation::NonBlockingLockExclusive) {
        Ok(()) => Ok(true),
        Err(Errno::WOULDBLOCK) => Ok(false),
        Err(error) => Err(error.into()),
    }
}

/// Checks that only root, this process's user or the service user can write to a directory.
///
/// For root it also checks the parent directories, whose writers could swap the directory. It
/// blocks on a user lookup if an owner is neither root nor this process's user.
///
/// # Errors
/// The directory does not exist, has another owner or is writable by others.
pub fn check_trusted_directory(path: &Path) -> io::Result<()> {
    let path = fs::canonicalize(path)?;
    check(&fs::metadata(&path)?, &path, false)?;
    if users::current() == UserId::ROOT {
        for parent in path.ancestors().skip(1) {
            check(&fs::metadata(parent)?, parent, true)?;
        }
    }
    Ok(())
}

/// Checks that only root, this process's user or the service user can write to a file.
///
/// # Errors
/// The file has another owner or is writable by others.
pub fn check_trusted_file(file: &File, path: &Path) -> io::Result<()> {
    check(&file.metadata()?, path, false)
}

/// Accepts every program: the packaged agent is unprivileged, and root chooses what it runs.
///
/// # Errors
/// None.
pub const fn check_trusted_program(_path: &Path) -> io::Result<()> {
    Ok(())
}

fn check(metadata: &Metadata, path: &Path, allow_sticky: bool) -> io::Result<()> {
    let (owner, mode) = (UserId(metadata.uid()), metadata.mode() & 0o7777);
    // Resolve the name, not the owner: a domain account may share the local service user's name.
    let is_service = || matches!(users::account(SERVICE_USER), Ok(Some(a)) if a.user == owner);
    if owner != UserId::ROOT && owner != users::current() && !is_service() {
        let user = users::name_blocking(owner);
        let problem = format!(
            "belongs to user {user}, who could tamper with it: use a directory owned by root or \
             by the agent's user"
        );
        return Err(denied(path, &problem));
    }
    if mode & GROUP_OR_OTHERS_WRITE != 0 && !(allow_sticky && mode & STICKY != 0) {
        let problem = format!(
            "has mode {mode:04o}, so others may write to it: run `chmod go-w {}`",
            path.display()
        );
        return Err(denied(path, &problem));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fs::AtomicFile;
    use std::io::Write as _;
    use std::os::unix::fs::symlink;

    #[test]
    fn a_replacement_keeps_the_setuid_and_setgid_bits() {
        let dir = tempfile::tempdir().unwrap();
        let (target, temporary) = (dir.path().join("t"), dir.path().join("n"));
        fs::write(&target, "old").unwrap();
        if users::current() == UserId::ROOT {
            if !ha_test_support::require_user_id(1) {
                return;
            }
            std::os::unix::fs::chown(&target, Some(1), None).unwrap();
        }
        fs::set_permissions(&target, Permissions::from_mode(0o6755)).unwrap();
        let file = AtomicFile::create(&target, &temporary, FileMode::LikeTarget).unwrap();
        file.rename().unwrap();
        assert_eq!(fs::metadata(&target).unwrap().mode() & 0o7777, 0o6755);
    }

    #[test]
    #[ignore = "needs a file system with ACLs: use tests/run"]
    fn a_replacement_keeps_the_acl() {
        const ACL: &str = "system.posix_acl_access";
        // Version 2, then tag, permissions and id: user::rw-, user:7:rw-, group::r--, mask::rw-,
        // other::---.
        let acl = b"\x02\0\0\0\x01\0\x06\0\xff\xff\xff\xff\x02\0\x06\0\x07\0\0\0\x04\0\x04\0\xff\xff\xff\xff\x10\0\x06\0\xff\xff\xff\xff\x20\0\0\0\xff\xff\xff\xff";
        let dir = tempfile::tempdir().unwrap();
        let (target, temporary) = (dir.path().join("t"), dir.path().join("n"));
        fs::write(&target, "old").unwrap();
        match rustix::fs::setxattr(&target, ACL, acl, XattrFlags::empty()) {
            Err(Errno::NOTSUP) => return ha_test_support::skip("needs a file system with ACLs"),
            Err(Errno::INVAL) if !ha_test_support::require_user_id(7) => return,
            set => set.unwrap(),
        }
        let file = AtomicFile::create(&target, &temporary, FileMode::LikeTarget).unwrap();
        file.rename().unwrap();
        let mut kept = [0_u8; 100];
        let length = rustix::fs::getxattr(&target, ACL, &mut kept[..]).unwrap();
        assert_eq!(&kept[..length], acl);
    }

    #[test]
    fn symbolic_and_hard_links_are_refused() {
        let dir = tempfile::tempdir().unwrap();
        let (target, link, twin) = (
            dir.path().join("t"),
            dir.path().join("l"),
            dir.path().join("h"),
        );
        fs::write(&target, "somebody's").unwrap();
        symlink(&target, &link).unwrap();
        let open = |path: &Path| {
            let mut options = File::options();
            open_regular(options.write(true).create(true).truncate(true), path)
        };
        assert!(open(&link).unwrap_err().to_string().contains("is a link"));
        assert_eq!(fs::read_to_string(&target).unwrap(), "somebody's");
        assert!(open(&dir.path().join("new")).is_ok());
        fs::hard_link(&target, &twin).unwrap();
        let mut reading = File::options();
        assert!(open_regular(reading.read(true), &twin).is_err());
    }

    #[test]
    #[ignore = "needs root: use tests/run"]
    fn a_directory_that_others_can_write_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let mode = |mode| fs::set_permissions(dir.path(), Permissions::from_mode(mode)).unwrap();
        mode(0o711);
        check_trusted_directory(dir.path()).unwrap();
        for others in [0o777, 0o775, 0o1777] {
            mode(others);
            let refused = check_trusted_directory(dir.path()).unwrap_err().to_string();
            assert!(
                refused.contains("others may write") && refused.contains("chmod go-w"),
                "{refused}"
            );
        }
        mode(0o700);
        if users::current() != UserId::ROOT {
            return ha_test_support::skip("needs root");
        }
        if !ha_test_support::require_user_id(65_534) {
            return;
        }
        std::os::unix::fs::chown(dir.path(), Some(65_534), None).unwrap();
        let refused = check_trusted_directory(dir.path()).unwrap_err().to_string();
        assert!(refused.contains("belongs to user"), "{refused}");
        let within = dir.path().join("within");
        fs::create_dir(&within).unwrap();
        assert!(
            check_trusted_directory(&within).is_err(),
            "parent directories are checked too"
        );
    }

    #[test]
    fn an_atomic_file_appears_on_commit_with_its_mode() {
        let dir = tempfile::tempdir().unwrap();
        let (target, temporary) = (dir.path().join("file"), dir.path().join("file.new"));
        for (mode, bits) in [
            (FileMode::Executable, 0o755),
            (FileMode::LikeTarget, 0o755),
            (FileMode::Private, 0o600),
            (FileMode::Personal, 0o600),
            (FileMode::Readable, 0o644),
        ] {
            fs::write(&target, "old").unwrap();
            fs::write(&temporary, "left by a crash").unwrap();
            let mut file = AtomicFile::create(&target, &temporary, mode).unwrap();
            file.write_all(b"new").unwrap();
            assert_eq!(fs::read(&target).unwrap(), b"old");
            file.commit().unwrap();
            assert_eq!(fs::read(&target).unwrap(), b"new");
            assert_eq!(fs::metadata(&target).unwrap().mode() & 0o7777, bits);
            assert!(!temporary.exists());
        }
    }

    #[test]
    fn a_link_in_place_of_the_temporary_file_is_not_followed() {
        let dir = tempfile::tempdir().unwrap();
        let [target, temporary, other] = ["file", "new", "other"].map(|n| dir.path().join(n));
        fs::write(&other, "other").unwrap();
        for mode in [FileMode::Private, FileMode::LikeTarget] {
            symlink(&other, &temporary).unwrap();
            let file = AtomicFile::create(&target, &temporary, mode).unwrap();
            file.commit().unwrap();
            assert_eq!(fs::read(&other).unwrap(), b"other");
        }
    }
}
