//! Security descriptors: the owner and the access control list (ACL) of a file or pipe.

use crate::users::{self, UserId};
use crate::windows::{check, check_code, owned, wide};
use std::io;
use std::os::windows::io::{AsHandle, AsRawHandle as _, OwnedHandle};
use std::ptr::{null, null_mut};
use windows_sys::Win32::Foundation::{GENERIC_ALL, LocalFree};
use windows_sys::Win32::Security::Authorization::{
    ConvertStringSecurityDescriptorToSecurityDescriptorW, GetSecurityInfo, SDDL_REVISION_1,
    SE_FILE_OBJECT, SetSecurityInfo,
};
use windows_sys::Win32::Security::{
    ACCESS_ALLOWED_ACE, ACL, AdjustTokenPrivileges, DACL_SECURITY_INFORMATION,
    GROUP_SECURITY_INFORMATION, GetAce, GetSecurityDescriptorControl, GetSecurityDescriptorDacl,
    GetSecurityDescriptorOwner, INHERIT_ONLY_ACE, ImpersonateSelf, LookupPrivilegeValueW,
    OWNER_SECURITY_INFORMATION, PROTECTED_DACL_SECURITY_INFORMATION, PSECURITY_DESCRIPTOR,
    RevertToSelf, SE_DACL_AUTO_INHERIT_REQ, SE_DACL_AUTO_INHERITED, SE_DACL_PROTECTED,
    SE_PRIVILEGE_ENABLED, SE_RESTORE_NAME, SECURITY_ATTRIBUTES, SecurityImpersonation,
    SetKernelObjectSecurity, SetSecurityDescriptorControl, TOKEN_ADJUST_PRIVILEGES,
    TOKEN_PRIVILEGES,
};
use windows_sys::Win32::System::SystemServices::{
    ACCESS_ALLOWED_ACE_TYPE, ACCESS_ALLOWED_CALLBACK_ACE_TYPE,
};
use windows_sys::Win32::System::Threading::{GetCurrentThread, OpenThreadToken};

const OWNER_GROUP_AND_ACL: u32 =
    OWNER_SECURITY_INFORMATION | GROUP_SECURITY_INFORMATION | DACL_SECURITY_INFORMATION;

/// A self-relative security descriptor that Windows allocated.
#[derive(Debug)]
pub(crate) struct Descriptor(PSECURITY_DESCRIPTOR);

/// An ACL entry that allows access.
pub(crate) struct Grant {
    pub(crate) to: UserId,
    pub(crate) rights: u32,
    /// The entry applies only to the contents of a directory.
    pub(crate) inherit_only: bool,
}

/// The SDDL text that gives full control to SYSTEM and Administrators and inherits nothing.
/// `flags` is `OICI` to pass the entries on to the contents of a directory.
///
/// An elevated user gets no entry and is not the owner. Otherwise that user's unelevated programs
/// could change what the service trusts.
pub(crate) fn private_sddl(flags: &str) -> String {
    let common = format!("D:P(A;{flags};FA;;;SY)(A;{flags};FA;;;BA)");
    if users::is_elevated() {
        format!("O:BA{common}")
    } else {
        format!("{common}(A;{flags};FA;;;{})", users::current())
    }
}

/// Like [`private_sddl`] for a file, but an elevated user can also read it without elevation.
pub(crate) fn personal_sddl() -> String {
    match users::is_elevated() {
        true => format!("{}(A;;FR;;;{})", private_sddl(""), users::current()),
        false => private_sddl(""),
    }
}

impl Descriptor {
    pub(crate) fn parse(sddl: &str) -> io::Result<Descriptor> {
        let (text, mut descriptor) = (wide(sddl), null_mut());
        // SAFETY: the text ends with NUL, and the size is optional.
        check(unsafe {
            ConvertStringSecurityDescriptorToSecurityDescriptorW(
                text.as_ptr(),
                SDDL_REVISION_1,
                &raw mut descriptor,
                null_mut(),
            )
        })?;
        Ok(Descriptor(descriptor))
    }

    /// The descriptor of a file, directory or pipe that is open with `READ_CONTROL`.
    pub(crate) fn of(object: &impl AsHandle) -> io::Result<Descriptor> {
        let mut descriptor = null_mut();
        // SAFETY: the handle is open, and the pointers to the parts are optional.
        check_code(unsafe {
            GetSecurityInfo(
                object.as_handle().as_raw_handle(),
                SE_FILE_OBJECT,
                OWNER_GROUP_AND_ACL,
                null_mut(),
                null_mut(),
                null_mut(),
                null_mut(),
                &raw mut descriptor,
            )
        })?;
        Ok(Descriptor(descriptor))
    }

    /// Attributes for creating an object. They point into `self`.
    pub(crate) const fn attributes(&self) -> SECURITY_ATTRIBUTES {
        SECURITY_ATTRIBUTES {
            nLength: size_of::<SECURITY_ATTRIBUTES>() as u32,
            lpSecurityDescriptor: self.0,
            bInheritHandle: 0,
        }
    }

    /// The owner. On a file system without owners, such as FAT, it is Everyone.
    pub(crate) fn owner(&self) -> io::Result<UserId> {
        let (mut sid, mut defaulted) = (null_mut(), 0);
        // SAFETY: the descriptor is valid.
        check(unsafe { GetSecurityDescriptorOwner(self.0, &raw mut sid, &raw mut defaulted) })?;
        if sid.is_null() {
            return Ok(UserId::EVERYONE);
        }
        // SAFETY: `sid` points to a SID inside the descriptor.
        Ok(unsafe { UserId::from_raw(sid) })
    }

    /// The ACL, or null if everybody has full control.
    fn acl(&self) -> io::Result<*mut ACL> {
        let (mut present, mut acl, mut defaulted) = (0, null_mut(), 0);
        // SAFETY: the descriptor is valid.
        check(unsafe {
            GetSecurityDescriptorDacl(self.0, &raw mut present, &raw mut acl, &raw mut defaulted)
        })?;
        Ok(if present == 0 { null_mut() } else { acl })
    }

    /// The entries that allow access. Denials and conditions are ignored, which overstates access.
    pub(crate) fn grants(&self) -> io::Result<Vec<Grant>> {
        let acl = self.acl()?;
        if acl.is_null() {
            return Ok(vec![Grant {
                to: UserId::EVERYONE,
                rights: GENERIC_ALL,
                inherit_only: false,
            }]);
        }
        let mut grants = Vec::new();
        // SAFETY: `acl` points to an ACL inside the descriptor. Every entry begins with a header,
        // and entries of the two accepted types continue with a mask and a SID.
        unsafe {
            for index in 0..u32::from((*acl).AceCount) {
                let mut entry = null_mut();
                check(GetAce(acl, index, &raw mut entry))?;
                let entry = entry.cast::<ACCESS_ALLOWED_ACE>();
                let header = (*entry).Header;
                if let ACCESS_ALLOWED_ACE_TYPE | ACCESS_ALLOWED_CALLBACK_ACE_TYPE =
                    u32::from(header.AceType)
                {
                    grants.push(Grant {
                        to: UserId::from_raw((&raw mut (*entry).SidStart).cast()),
                        rights: (*entry).Mask,
                        inherit_only: u32::from(header.AceFlags) & INHERIT_ONLY_ACE != 0,
                    });
                }
            }
        }
        Ok(grants)
    }

    fn has_flag(&self, flag: u16) -> bool {
        let (mut control, mut revision) = (0, 0);
        // SAFETY: the descriptor is valid.
        unsafe { GetSecurityDescriptorControl(self.0, &raw mut control, &raw mut revision) };
        control & flag != 0
    }

    /// Whether the ACL inherits nothing from the parent directory.
    pub(crate) fn is_protected(&self) -> bool {
        self.has_flag(SE_DACL_PROTECTED)
    }

    /// Makes this the protected ACL of a directory that is open with `WRITE_DAC`. Windows passes
    /// it on to the directory's contents.
    pub(crate) fn protect(&self, directory: &impl AsHandle) -> io::Result<()> {
        let acl = self.acl()?;
        // SAFETY: the handle is open, and `acl` points into `self`.
        check_code(unsafe {
            SetSecurityInfo(
                directory.as_handle().as_raw_handle(),
                SE_FILE_OBJECT,
                DACL_SECURITY_INFORMATION | PROTECTED_DACL_SECURITY_INFORMATION,
                null_mut(),
                null_mut(),
                acl,
                null(),
            )
        })
    }

    /// Gives this owner, group and ACL to a file that is open with `WRITE_DAC` and `WRITE_OWNER`.
    ///
    /// Microsoft recommends `SetSecurityInfo` for files, but that recomputes the inherited entries,
    /// and so changes the ACL of a file that was moved from another directory.
    pub(crate) fn copy_to(self, file: &impl AsHandle) -> io::Result<()> {
        if self.has_flag(SE_DACL_AUTO_INHERITED) {
            // Without the request, Windows clears the flag.
            let request = SE_DACL_AUTO_INHERIT_REQ;
            // SAFETY: the descriptor is valid and not shared.
            check(unsafe { SetSecurityDescriptorControl(self.0, request, request) })?;
        }
        let _privilege = Impersonation::with_restore_privilege()?;
        let file = file.as_handle().as_raw_handle();
        // SAFETY: the handle is open and the descriptor is valid.
        check(unsafe { SetKernelObjectSecurity(file, OWNER_GROUP_AND_ACL, self.0) })
    }
}

impl Drop for Descriptor {
    fn drop(&mut self) {
        // SAFETY: both constructors receive memory that must be freed with `LocalFree`.
        unsafe { LocalFree(self.0) };
    }
}

/// Ends the calling thread's impersonation on drop. The pointer keeps it on that thread.
pub(crate) struct Impersonation(std::marker::PhantomData<*const ()>);

impl Impersonation {
    /// Takes the result of the function that has just begun the impersonation.
    pub(crate) fn begun(succeeded: i32) -> io::Result<Impersonation> {
        check(succeeded).map(|()| Impersonation(std::marker::PhantomData))
    }

    /// Opens the impersonated token.
    pub(crate) fn token(&self, access: u32) -> io::Result<OwnedHandle> {
        let mut token = null_mut();
        // SAFETY: on success `token` is a new handle. The access check uses the process's identity.
        unsafe {
            check(OpenThreadToken(
                GetCurrentThread(),
                access,
                1,
                &raw mut token,
            ))?;
            owned(token)
        }
    }

    /// Lets this thread make any account the owner of a file, if the process has that privilege.
    fn with_restore_privilege() -> io::Result<Impersonation> {
        // SAFETY: the call takes no pointers.
        let this = Impersonation::begun(unsafe { ImpersonateSelf(SecurityImpersonation) })?;
        let token = this.token(TOKEN_ADJUST_PRIVILEGES)?;
        let mut wanted = TOKEN_PRIVILEGES {
            PrivilegeCount: 1,
            ..Default::default()
        };
        wanted.Privileges[0].Attributes = SE_PRIVILEGE_ENABLED;
        // SAFETY: the token is open, `wanted` has one entry, and the previous state is optional.
        unsafe {
            let id = &raw mut wanted.Privileges[0].Luid;
            check(LookupPrivilegeValueW(null(), SE_RESTORE_NAME, id))?;
            let token = token.as_raw_handle();
            check(AdjustTokenPrivileges(
                token,
                0,
                &raw const wanted,
                0,
                null_mut(),
                null_mut(),
            ))?;
        }
        Ok(this)
    }
}

impl Drop for Impersonation {
    fn drop(&mut self) {
        // SAFETY: the call takes no arguments.
        if unsafe { RevertToSelf() } == 0 {
            // The thread would continue under another identity.
            std::process::abort();
        }
    }
}
