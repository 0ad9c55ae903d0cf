//! Renames, locks, ACLs and hook edits. Wine stores an ACL as Unix mode bits, so these tests use
//! only the entries that it can represent: those for the current user and for Everyone.

#![allow(clippy::unwrap_used, reason = "tests fail by panicking")]

use ha_hook_files::{Editor, NodeEntry};
use ha_os::fs::{self as os, AtomicFile, FileMode};
use ha_os::windows::{check, wide};
use std::fs::{self, File};
use std::io::Write as _;
use std::os::windows::fs::OpenOptionsExt as _;
use std::path::Path;
use std::ptr::null_mut;
use std::time::Duration;
use windows_sys::Win32::Foundation::LocalFree;
use windows_sys::Win32::Security::Authorization::ConvertStringSecurityDescriptorToSecurityDescriptorW;
use windows_sys::Win32::Security::{
    DACL_SECURITY_INFORMATION, GetFileSecurityW, OWNER_SECURITY_INFORMATION, SetFileSecurityW,
};
use windows_sys::Win32::Storage::FileSystem::FILE_SHARE_READ;

/// Opens a file as a virus scanner does: nobody else can write, rename or delete it.
pub fn scan(path: &Path) -> File {
    let mut options = File::options();
    options
        .read(true)
        .share_mode(FILE_SHARE_READ)
        .open(path)
        .unwrap()
}

/// Runs `operation` while `path` is scanned for 300 ms.
pub fn while_scanned<T>(path: &Path, operation: impl FnOnce() -> T) -> T {
    let scanner = scan(path);
    assert!(fs::remove_file(path).is_err(), "the scanner blocks nothing");
    std::thread::scope(|scope| {
        scope.spawn(move || {
            std::thread::sleep(Duration::from_millis(300));
            drop(scanner);
        });
        operation()
    })
}

/// Gives full control to this user, and the SDDL entries `more` to others.
pub fn set_acl(path: &Path, more: &str) {
    let sddl = wide(format!("D:P(A;;FA;;;{}){more}", ha_os::users::current()));
    let (path, mut descriptor) = (wide(path), null_mut());
    // SAFETY: both texts end with NUL, and the descriptor is freed after its only use.
    unsafe {
        let parse = ConvertStringSecurityDescriptorToSecurityDescriptorW;
        check(parse(sddl.as_ptr(), 1, &raw mut descriptor, null_mut())).unwrap();
        check(SetFileSecurityW(
            path.as_ptr(),
            DACL_SECURITY_INFORMATION,
            descriptor,
        ))
        .unwrap();
        LocalFree(descriptor);
    }
}

/// The binary descriptor with the owner and the ACL.
fn security(path: &Path) -> Vec<u32> {
    let (path, mut buffer, mut size) = (wide(path), vec![0u32; 256], 0);
    let parts = OWNER_SECURITY_INFORMATION | DACL_SECURITY_INFORMATION;
    let descriptor = buffer.as_mut_ptr().cast();
    // SAFETY: the path ends with NUL, and the buffer has 1024 bytes.
    check(unsafe { GetFileSecurityW(path.as_ptr(), parts, descriptor, 1024, &raw mut size) })
        .unwrap();
    buffer.truncate(size as usize / 4);
    buffer
}

fn replace(target: &Path, content: &str) -> std::io::Result<()> {
    let temporary = target.with_extension("new");
    let mut file = AtomicFile::create(target, &temporary, FileMode::Private)?;
    file.write_all(content.as_bytes())?;
    file.commit()
}

#[test]
fn replacing_and_removing_wait_for_a_scanner() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("file");
    replace(&path, "old").unwrap();
    while_scanned(&path, || replace(&path, "new")).unwrap();
    assert_eq!(fs::read_to_string(&path).unwrap(), "new");
    assert!(os::is_private(&path));
    while_scanned(&path, || os::open_to_sync(&path)?.sync_all()).unwrap();
    while_scanned(&path, || os::remove_file(&path)).unwrap();
    assert!(!path.exists());
}

#[test]
fn a_file_that_stays_open_fails_the_replacement_and_is_unchanged() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("file");
    fs::write(&path, "old").unwrap();
    let (_scanner, began) = (scan(&path), ha_os::boot_now());
    let error = replace(&path, "new").unwrap_err().to_string();
    assert!(error.contains("virus scanner"), "{error}");
    assert!(ha_os::boot_now() - began < Duration::from_secs(20));
    assert_eq!(fs::read_to_string(&path).unwrap(), "old");
}

#[test]
fn a_directory_with_a_long_path_is_renamed_synced_and_removed() {
    let dir = tempfile::tempdir().unwrap();
    let deep = dir.path().join("a".repeat(150)).join("ü".repeat(120));
    let (from, to) = (deep.join("from"), deep.join("to"));
    os::create_private_directory(&from).unwrap();
    replace(&from.join("file"), "kept").unwrap();
    os::rename(&from, &to).unwrap();
    os::sync_directory(&deep).unwrap();
    assert_eq!(fs::read_to_string(to.join("file")).unwrap(), "kept");
    while_scanned(&to.join("file"), || os::remove_dir_all(&to)).unwrap();
    assert!(!to.exists());
    assert!(os::free_space(dir.path()).unwrap() > 0);
}

#[test]
fn a_lock_excludes_others_and_leaves_the_content_readable() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("lock");
    fs::write(&path, "content").unwrap();
    let (first, second) = (File::open(&path).unwrap(), File::open(&path).unwrap());
    assert!(os::try_lock(&first).unwrap());
    assert!(!os::try_lock(&second).unwrap());
    assert_eq!(fs::read_to_string(&path).unwrap(), "content");
    drop(first);
    assert!(os::try_lock(&second).unwrap());
}

#[test]
fn moved_files_and_hard_links_are_detected() {
    let dir = tempfile::tempdir().unwrap();
    let [path, moved, twin] = ["path", "moved", "twin"].map(|name| dir.path().join(name));
    let file = os::open_regular(File::options().write(true).create(true), &path).unwrap();
    assert!(os::is_same_file(&file, &path).unwrap());
    os::rename(&path, &moved).unwrap();
    assert!(!os::is_same_file(&file, &path).unwrap());
    fs::write(&path, "another").unwrap();
    assert!(!os::is_same_file(&file, &path).unwrap());
    fs::hard_link(&path, &twin).unwrap();
    assert!(os::open_regular(File::options().read(true), &twin).is_err());
}

#[test]
fn a_data_directory_is_private_and_a_shared_one_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let base = dir.path().join("ha-agent");
    let data = base.join("data");
    for _ in 0..2 {
        os::create_private_directory(&data).unwrap();
        assert!(os::is_private(&base) && os::is_private(&data));
    }
    set_acl(&data, "(A;;FA;;;WD)");
    assert!(!os::is_private(&data));
    let error = os::check_trusted_directory(&data).unwrap_err().to_string();
    assert!(
        error.contains("is writable by") && error.contains("icacls"),
        "{error}"
    );
    if ha_os::users::is_elevated() {
        let below = data.join("below");
        assert!(os::create_private_directory(&below).is_err());
        assert!(!below.exists());
    }
    fs::write(base.join("file"), "").unwrap();
    assert!(os::create_private_directory(&base.join("file")).is_err());
}

#[test]
fn the_acl_of_a_service_directory_is_restored_with_a_warning() {
    // On Windows the temporary directory is in a user's profile, which the service refuses.
    let dir = tempfile::tempdir_in(ha_os::paths::base_dir().parent().unwrap()).unwrap();
    let base = dir.path().join("ha-agent");
    assert_eq!(os::repair_service_directory(&base).unwrap(), None);
    set_acl(&base, "(A;;FA;;;BA)(A;;FA;;;WD)");
    let warning = os::repair_service_directory(&base).unwrap().unwrap();
    assert!(warning.contains("was writable by"), "{warning}");
    // Wine adds the parent's read access even to a protected ACL, so only writing can be checked.
    os::check_trusted_directory(&base).unwrap();
    assert_eq!(os::repair_service_directory(&base).unwrap(), None);
    os::prepare_service_data(&base.join("data")).unwrap();
}

#[test]
fn a_program_is_refused_if_others_can_add_files_to_its_directory() {
    let dir = tempfile::tempdir().unwrap();
    let program = dir.path().join("program.exe");
    fs::write(&program, "").unwrap();
    os::check_trusted_program(&program).unwrap();
    // 0x2 is FILE_ADD_FILE.
    set_acl(dir.path(), "(A;;0x2;;;WD)");
    let error = os::check_trusted_program(&program).unwrap_err().to_string();
    assert!(error.contains("is writable by"), "{error}");
}

#[test]
fn a_hook_edit_keeps_the_acl_and_the_encoding() {
    let utf16 = |text: &str| {
        text.encode_utf16()
            .flat_map(u16::to_le_bytes)
            .collect::<Vec<u8>>()
    };
    type Encode<'a> = &'a dyn Fn(&str) -> Vec<u8>;
    let encodings: [Encode<'_>; 4] = [
        &|text| text.into(),
        &|text| format!("\u{feff}{text}").into(),
        &|text| utf16(&format!("\u{feff}{text}")),
        // Windows-1252.
        &|text| text.chars().map(|c| c as u8).collect(),
    ];
    let editor = Editor::list("servers={address}").unwrap();
    let facts = [("address".to_owned(), "10.0.0.2".to_owned())].into();
    let nodes = [NodeEntry { facts }];
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("spoc.conf");
    let mut acls = Vec::new();
    for others in ["", "(A;;FR;;;WD)"] {
        for encode in encodings {
            fs::write(&path, encode("# Büro\r\nservers=10.0.0.1\r\nend=1\r\n")).unwrap();
            set_acl(&path, others);
            let (before, old) = (security(&path), ha_hook_files::file::read(&path).unwrap());
            let new = editor.edit(&old, &nodes, &[].into()).unwrap().content;
            ha_hook_files::file::replace(&path, &old, &new, &dir.path().join("undo")).unwrap();
            let expected = encode("# Büro\r\nservers=10.0.0.1,10.0.0.2\r\nend=1\r\n");
            assert_eq!(fs::read(&path).unwrap(), expected);
            assert_eq!(security(&path), before, "{others}");
            let previous = dir.path().join("spoc.conf.before-ha");
            assert_eq!(fs::read(&previous).unwrap(), old);
            assert_eq!(security(&previous), before, "{others}");
            acls.push(before);
        }
    }
    assert_ne!(acls.first(), acls.last(), "the two ACLs must differ");
}

#[test]
fn a_personal_file_names_its_user_and_stays_private() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("backup");
    let file = os::create_personal(&path).unwrap();
    let user = ha_os::users::current().to_string();
    // The binary form of a SID ends with its subauthorities.
    let user = Vec::from_iter(user.split('-').skip(3).map(|n| n.parse::<u32>().unwrap()));
    assert!(security(&path).windows(user.len()).any(|sid| sid == user));
    assert!(os::is_private(&path));
    os::check_trusted_file(&file, &path).unwrap();
}
