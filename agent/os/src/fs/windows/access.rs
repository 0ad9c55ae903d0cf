//! Private directories, and checks that no ordinary user can tamper with a file.
//!
//! Every user may create files and directories in `%ProgramData%` and in the root of a drive, so
//! anything that the agent finds there may have been planted.

use super::wide_path;
use crate::acl::{Descriptor, Grant, private_sddl};
use crate::fs::denied;
use crate::users::{self, UserId};
use crate::windows::check;
use std::fs::{self, File};
use std::io;
use std::os::windows::fs::OpenOptionsExt as _;
use std::path::Path;
use std::sync::LazyLock;
use windows_sys::Win32::Foundation::{GENERIC_ALL, GENERIC_WRITE};
use windows_sys::Win32::Storage::FileSystem::{
    CreateDirectoryW, DELETE, FILE_APPEND_DATA, FILE_DELETE_CHILD, FILE_FLAG_BACKUP_SEMANTICS,
    FILE_FLAG_OPEN_REPARSE_POINT, FILE_READ_ATTRIBUTES, FILE_WRITE_DATA, READ_CONTROL, WRITE_DAC,
    WRITE_OWNER,
};

/// The rights with which a user can replace an entry of a directory.
const REPLACE_CONTENTS: u32 = GENERIC_ALL | WRITE_DAC | WRITE_OWNER | FILE_DELETE_CHILD;
/// The rights with which a user can change a file or add to a directory.
const MODIFY: u32 = REPLACE_CONTENTS | DELETE | GENERIC_WRITE | FILE_WRITE_DATA | FILE_APPEND_DATA;

/// Decides which accounts may own or change a file.
type Trust = fn(UserId) -> bool;
const THIS_PROCESS: Trust = UserId::is_trusted;
/// The service runs as LocalSystem, so it does not trust the administrator who sets it up.
const SERVICE: Trust = |account| account.is_privileged() || Some(account) == *SYSTEM_OWNER;

/// The owner of System32 controls the machine. Under wine it is the only user, who also owns all
/// other files and runs the services.
static SYSTEM_OWNER: LazyLock<Option<UserId>> = LazyLock::new(|| {
    let owner = open(crate::paths::system_dir(), 0).and_then(|file| Descriptor::of(&file)?.owner());
    owner.ok().filter(|owner| owner.is_trusted())
});

/// Opens a file, directory or link itself, to read its ACL and to use `more` rights.
fn open(path: &Path, more: u32) -> io::Result<File> {
    File::options()
        .access_mode(READ_CONTROL | FILE_READ_ATTRIBUTES | more)
        .custom_flags(FILE_FLAG_BACKUP_SEMANTICS | FILE_FLAG_OPEN_REPARSE_POINT)
        .open(path)
}

/// Entries for the owner are harmless, because the owner is checked separately.
fn is_foreign(grant: &Grant, trust: Trust) -> bool {
    !trust(grant.to) && ![UserId::CREATOR_OWNER, UserId::OWNER_RIGHTS].contains(&grant.to)
}

/// Whether the file exists and only administrators and this process's user have access to it.
pub fn is_private(path: &Path) -> bool {
    let grants = open(path, 0).and_then(|file| Descriptor::of(&file)?.grants());
    grants.is_ok_and(|grants| !grants.iter().any(|grant| is_foreign(grant, THIS_PROCESS)))
}

/// Creates a directory and its missing parents with access for administrators only, and for this
/// process's user if it is not elevated.
///
/// An existing directory that inherits its ACL is restricted in the same way. One whose ACL an
/// administrator has protected keeps it.
///
/// # Errors
/// The directory cannot be created, fails [`check_trusted_directory`] or holds another user's file.
pub fn create_private_directory(path: &Path) -> io::Result<()> {
    let path = std::path::absolute(path)?;
    let private = Descriptor::parse(&private_sddl("OICI"))?;
    create_missing(&path, &private)?;
    let found = Descriptor::of(&open_directory(&path)?)?;
    if !found.is_protected() {
        restrict(&path, &found, THIS_PROCESS)?;
    }
    check_trusted_directory(&path)
}

/// Like [`create_private_directory`], but refuses what the service would refuse.
///
/// # Errors
/// Also if this process's user, without elevation, could change or replace the directory.
pub fn prepare_service_data(path: &Path) -> io::Result<()> {
    create_private_directory(path)?;
    check_directory(path, SERVICE)
}

/// Like [`prepare_service_data`], but restores the ACL if it lets another account write, and
/// returns a warning that names the account. Explorer adds such an entry when an administrator
/// opens the directory and clicks Continue.
///
/// # Errors
/// The directory cannot be created, or another user owns it, owns a file in it or can replace it.
pub fn repair_service_directory(path: &Path) -> io::Result<Option<String>> {
    let (path, mut warning) = (std::path::absolute(path)?, None);
    create_missing(&path, &Descriptor::parse(&private_sddl("OICI"))?)?;
    let found = Descriptor::of(&open_directory(&path)?)?;
    if let Some(writer) = foreign_trustee(&found, MODIFY, SERVICE)? {
        restrict(&path, &found, SERVICE)?;
        warning = Some(format!(
            "{} was writable by {}, so its permissions were reset to administrators only: open it from an elevated PowerShell, not from Explorer",
            path.display(),
            users::name_blocking(writer)
        ));
    }
    prepare_service_data(&path).map(|()| warning)
}

/// Replaces the ACL of a directory whose descriptor is `found` with the private one.
fn restrict(path: &Path, found: &Descriptor, trust: Trust) -> io::Result<()> {
    check_owner(found, path, trust)?;
    check_parents(path, trust)?;
    check_contents(path, trust)?;
    Descriptor::parse(&private_sddl("OICI"))?.protect(&open(path, WRITE_DAC)?)?;
    // A user could add a file until the ACL changed.
    check_contents(path, trust)
}

fn create_missing(path: &Path, private: &Descriptor) -> io::Result<()> {
    let Some(parent) = path
        .parent()
        .filter(|_| fs::symlink_metadata(path).is_err())
    else {
        return Ok(());
    };
    create_missing(parent, private)?;
    check_ancestors(parent, THIS_PROCESS)?;
    let (name, attributes) = (wide_path(path)?, private.attributes());
    // SAFETY: the path ends with NUL, and the descriptor outlives the call.
    match check(unsafe { CreateDirectoryW(name.as_ptr(), &raw const attributes) }) {
        // The caller checks who was faster.
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
        created => created,
    }
}

fn check_contents(directory: &Path, trust: Trust) -> io::Result<()> {
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let path = entry.path();
        let checked =
            open(&path, 0).and_then(|file| check_owner(&Descriptor::of(&file)?, &path, trust));
        match checked {
            Ok(()) if entry.file_type()?.is_dir() => check_contents(&path, trust)?,
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
    }
    Ok(())
}

fn open_directory(path: &Path) -> io::Result<File> {
    let directory = open(path, 0)?;
    if !directory.metadata()?.is_dir() {
        let problem = "is a file, a link, a junction or a mount point: use an ordinary directory";
        return Err(denied(path, problem));
    }
    Ok(directory)
}

/// Checks that only administrators or this process's user can write to a directory.
///
/// An elevated process also checks that nobody else can swap one of the parent directories. It
/// blocks on a user lookup if the check fails.
///
/// # Errors
/// The directory does not exist, is a link, has another owner or is writable by others.
pub fn check_trusted_directory(path: &Path) -> io::Result<()> {
    check_directory(path, THIS_PROCESS)
}

fn check_directory(path: &Path, trust: Trust) -> io::Result<()> {
    let path = std::path::absolute(path)?;
    check_rights(&open_directory(&path)?, &path, MODIFY, trust)?;
    check_parents(&path, trust)
}

/// Checks that only administrators or this process's user can write to a file.
///
/// # Errors
/// The file has another owner or is writable by others.
pub fn check_trusted_file(file: &File, path: &Path) -> io::Result<()> {
    check_rights(file, path, MODIFY, THIS_PROCESS)
}

/// Checks that only administrators or this process's user can change or replace a program, or add
/// a file to its directory, where Windows looks first for DLLs.
///
/// # Errors
/// The program does not exist, or another user could run code in its place.
pub fn check_trusted_program(path: &Path) -> io::Result<()> {
    check_program(path, THIS_PROCESS)
}

/// Like [`check_trusted_program`], but does not trust this process's user.
///
/// # Errors
/// The program does not exist, or a process that is not elevated could run code in its place.
pub fn check_service_program(path: &Path) -> io::Result<()> {
    check_program(path, SERVICE)
}

fn check_program(path: &Path, trust: Trust) -> io::Result<()> {
    let path = std::path::absolute(path)?;
    let file = File::options().access_mode(READ_CONTROL).open(&path)?;
    check_rights(&file, &path, MODIFY, trust)?;
    for_each_parent(&path, |parent| {
        check_rights(&open(parent, 0)?, parent, MODIFY, trust)?;
        check_ancestors(parent, trust)
    })
}

fn check_parents(path: &Path, trust: Trust) -> io::Result<()> {
    for_each_parent(path, |parent| check_ancestors(parent, trust))
}

/// Visits the parent of `path`, both as written and with links resolved.
fn for_each_parent(path: &Path, visit: impl Fn(&Path) -> io::Result<()>) -> io::Result<()> {
    // Some drivers of virtual disks cannot resolve paths.
    let resolved = fs::canonicalize(path).ok();
    let parents = [path.parent(), resolved.as_deref().and_then(Path::parent)];
    parents.into_iter().flatten().try_for_each(visit)
}

fn check_ancestors(directory: &Path, trust: Trust) -> io::Result<()> {
    if !users::is_elevated() {
        return Ok(());
    }
    directory.ancestors().try_for_each(|path| {
        // The root of a drive cannot be renamed.
        let rename = if path.parent().is_some() { DELETE } else { 0 };
        check_rights(&open(path, 0)?, path, REPLACE_CONTENTS | rename, trust)
    })
}

fn check_owner(descriptor: &Descriptor, path: &Path, trust: Trust) -> io::Result<()> {
    let owner = descriptor.owner()?;
    if trust(owner) {
        return Ok(());
    }
    let problem = format!(
        "belongs to {}, who could tamper with it: remove it, or check its contents and run `icacls \"{}\" /setowner *S-1-5-32-544`",
        users::name_blocking(owner),
        path.display()
    );
    Err(denied(path, &problem))
}

/// An untrusted account that has one of `rights`.
fn foreign_trustee(found: &Descriptor, rights: u32, trust: Trust) -> io::Result<Option<UserId>> {
    let mut grants = found.grants()?.into_iter();
    let grant = grants.find(|g| is_foreign(g, trust) && !g.inherit_only && g.rights & rights != 0);
    Ok(grant.map(|grant| grant.to))
}

fn check_rights(file: &File, path: &Path, forbidden: u32, trust: Trust) -> io::Result<()> {
    let descriptor = Descriptor::of(file)?;
    check_owner(&descriptor, path, trust)?;
    let Some(writer) = foreign_trustee(&descriptor, forbidden, trust)? else {
        return Ok(());
    };
    let problem = format!(
        "is writable by {}: use another location, or run `icacls \"{1}\" /inheritance:d` and `icacls \"{1}\" /remove:g *{2}`",
        users::name_blocking(writer),
        path.display(),
        writer
    );
    Err(denied(path, &problem))
}
