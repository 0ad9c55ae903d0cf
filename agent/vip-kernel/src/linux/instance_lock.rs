//! The lock that lets only one process manage the VIPs and tables of a network namespace.
//!
//! The lock file is named after the namespace. Only root and the service user can create files in
//! its directory, so nobody else can take the lock or make the attempt block. The kernel releases
//! the lock when the process exits for any reason. Processes that share a network namespace are
//! assumed to share `/run`.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, OpenOptionsExt as _, fchown};
use std::path::{Path, PathBuf};

use rustix::fs::{Access, AtFlags, CWD, FlockOperation, accessat, flock};

use crate::types::{OwningProcess, VipError};

/// Created by the service manager, or otherwise by root.
const DIRECTORY: &str = "/run/ha-agent";
/// The group and world write permission bits.
const OTHERS_WRITE: u32 = 0o022;

/// An exclusive lock that is released on drop. Child processes do not inherit it.
pub(crate) struct InstanceLock {
    _lock: File,
}

impl InstanceLock {
    /// # Errors
    /// [`VipError::InUse`] if another process has the lock. Also fails if other users can write to
    /// the lock directory.
    pub(crate) fn take() -> Result<InstanceLock, VipError> {
        let lock_in = |directory: &Path| {
            InstanceLock::take_in(directory).map_err(|e| match e {
                LockError::Held(by) => VipError::InUse(by),
                LockError::Failed(e) => VipError::kernel("lock this machine's virtual IPs")(e),
            })
        };
        match open_directory(Path::new(DIRECTORY), None) {
            Ok(dir) if !not_root() || is_ours(&dir) => lock_in(Path::new(DIRECTORY)),
            // Without real root, as in a user namespace, use a directory of the namespace's owner.
            Ok(_) => lock_in(&user_directory()),
            Err(e) if not_root() && e.kind() != io::ErrorKind::InvalidData => {
                lock_in(&user_directory())
            }
            Err(e) => Err(VipError::kernel("lock this machine's virtual IPs")(e)),
        }
    }

    fn take_in(directory: &Path) -> Result<InstanceLock, LockError> {
        let own = (directory != Path::new(DIRECTORY)).then(effective_uid);
        let dir = open_directory(directory, own).map_err(LockError::Failed)?;
        let namespace = fs::metadata("/proc/thread-self/ns/net").map_err(LockError::Failed)?;
        let path = directory.join(format!("addresses-{}.lock", namespace.ino()));
        loop {
            let lock = open_lock(&path, &dir).map_err(LockError::Failed)?;
            if let Err(errno) = flock(&lock, FlockOperation::NonBlockingLockExclusive) {
                let error = io::Error::from(errno);
                return Err(if error.kind() == io::ErrorKind::WouldBlock {
                    LockError::Held(lock_owner(&lock))
                } else {
                    LockError::Failed(error)
                });
            }
            // If the directory was recreated meanwhile, the new file must be locked instead.
            let (locked, there) = (lock.metadata(), fs::symlink_metadata(&path));
            if let (Ok(locked), Ok(there)) = (&locked, &there)
                && (locked.dev(), locked.ino()) == (there.dev(), there.ino())
            {
                return Ok(InstanceLock { _lock: lock });
            }
        }
    }
}

enum LockError {
    Held(OwningProcess),
    Failed(io::Error),
}

fn effective_uid() -> u32 {
    rustix::process::geteuid().as_raw()
}

/// Also true for root in a user namespace, which cannot write to `/run`.
fn not_root() -> bool {
    effective_uid() != 0 || accessat(CWD, "/run", Access::WRITE_OK, AtFlags::EACCESS).is_err()
}

fn is_ours(directory: &File) -> bool {
    directory
        .metadata()
        .is_ok_and(|m| m.uid() == effective_uid())
}

/// Returns a directory in `XDG_RUNTIME_DIR`, or else a per-user directory in `/tmp`.
fn user_directory() -> PathBuf {
    let own = std::env::var_os("XDG_RUNTIME_DIR").map(PathBuf::from);
    own.filter(|d| d.is_absolute()).map_or_else(
        || PathBuf::from(format!("/tmp/ha-agent-{}", effective_uid())),
        |d| d.join("ha-agent"),
    )
}

/// Opens or creates a directory that only its owner can write to. With `owner` set to `None`, any
/// owner is accepted, which is safe where only root can write to the parent.
fn open_directory(path: &Path, owner: Option<u32>) -> io::Result<File> {
    match fs::DirBuilder::new().mode(0o755).create(path) {
        Err(e) if e.kind() != io::ErrorKind::AlreadyExists && !path.exists() => return Err(e),
        _ => {}
    }
    let directory = File::options()
        .read(true)
        .custom_flags(libc::O_DIRECTORY | libc::O_NOFOLLOW)
        .open(path)?;
    let found = directory.metadata()?;
    let wrong = |what: String| {
        let text = format!(
            "{} {what}: remove it, or make the ha-agent user its owner and set mode 0755",
            path.display()
        );
        Err(io::Error::new(io::ErrorKind::InvalidData, text))
    };
    if let Some(owner) = owner.filter(|o| *o != found.uid()) {
        return wrong(format!(
            "is owned by uid {} instead of uid {owner}",
            found.uid()
        ));
    }
    if found.mode() & OTHERS_WRITE != 0 {
        return wrong(format!(
            "has mode {:04o}, so others may write to it",
            found.mode() & 0o7777
        ));
    }
    Ok(directory)
}

/// Nobody but the directory's owner and root can open the file, so nobody else can lock it.
fn open_lock(path: &Path, directory: &File) -> io::Result<File> {
    let lock = File::options()
        .read(true)
        .write(true)
        .create(true)
        .truncate(false)
        .mode(0o600)
        .custom_flags(libc::O_NOFOLLOW | libc::O_NONBLOCK)
        .open(path)?;
    let (found, owner) = (lock.metadata()?, directory.metadata()?.uid());
    if !found.is_file() || found.nlink() > 1 {
        let text = format!(
            "{} is not a regular file or has hard links: remove it",
            path.display()
        );
        return Err(io::Error::new(io::ErrorKind::InvalidData, text));
    }
    if found.uid() != owner {
        // Root created the file, so give it to the directory's owner.
        fchown(&lock, Some(owner), None)?;
    }
    Ok(lock)
}

/// Identifies the process that has the lock, as far as `/proc` permits.
fn lock_owner(lock: &File) -> OwningProcess {
    let Ok(file) = lock.metadata() else {
        return OwningProcess::default();
    };
    let locks = fs::read_to_string("/proc/locks").unwrap_or_default();
    let inode = format!(":{}", file.ino());
    let pid = locks.lines().find_map(|line| {
        let fields: Vec<&str> = line.split_whitespace().collect();
        let is_it = fields.get(1) == Some(&"FLOCK") && fields.get(5)?.ends_with(&inode);
        is_it.then(|| fields.get(4)?.parse::<u32>().ok()).flatten()
    });
    let Some(pid) = pid.filter(|pid| *pid > 0) else {
        return OwningProcess::default();
    };
    let program = fs::read_to_string(format!("/proc/{pid}/comm")).unwrap_or_default();
    OwningProcess {
        pid: Some(pid),
        uid: fs::metadata(format!("/proc/{pid}")).ok().map(|m| m.uid()),
        program: program.trim().escape_debug().to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt as _;

    fn directory() -> PathBuf {
        let path = std::env::temp_dir().join(format!(
            "ha-only-{}-{:?}",
            std::process::id(),
            std::thread::current().id()
        ));
        drop(fs::remove_dir_all(&path));
        fs::DirBuilder::new()
            .mode(0o700)
            .create(&path)
            .expect("made");
        path
    }

    #[test]
    fn a_second_attempt_names_the_owner_and_succeeds_after_release() {
        let directory = directory();
        let Ok(first) = InstanceLock::take_in(&directory) else {
            panic!("the lock should be free");
        };
        let Err(LockError::Held(by)) = InstanceLock::take_in(&directory) else {
            panic!("the lock should be taken");
        };
        assert_eq!(by.pid, Some(std::process::id()));
        assert_eq!(by.uid, Some(effective_uid()));
        let message = VipError::InUse(by).to_string();
        assert!(
            message.contains(&std::process::id().to_string()),
            "{message}"
        );
        drop(first);
        assert!(InstanceLock::take_in(&directory).is_ok());
        fs::remove_dir_all(directory).expect("removed");
    }

    #[test]
    fn writable_directories_and_symlinks_are_refused() {
        let directory = directory();
        let refused = |directory: &Path| match InstanceLock::take_in(directory) {
            Err(LockError::Failed(e)) => e.to_string(),
            _ => panic!("the lock should be refused"),
        };
        fs::set_permissions(&directory, fs::Permissions::from_mode(0o777)).expect("changed");
        assert!(refused(&directory).contains("others may write"));
        fs::set_permissions(&directory, fs::Permissions::from_mode(0o700)).expect("changed");
        let namespace = fs::metadata("/proc/thread-self/ns/net")
            .expect("linux")
            .ino();
        let lock = directory.join(format!("addresses-{namespace}.lock"));
        std::os::unix::fs::symlink("/etc/passwd", &lock).expect("a link");
        assert!(!refused(&directory).is_empty());
        fs::remove_dir_all(&directory).expect("removed");
        let target = directory.with_extension("target");
        fs::create_dir_all(&target).expect("made");
        std::os::unix::fs::symlink(&target, &directory).expect("a link");
        assert!(!refused(&directory).is_empty());
        drop((fs::remove_file(&directory), fs::remove_dir(&target)));
    }
}
