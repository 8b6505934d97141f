//! Win32 calls that neither the standard library nor windows-service wraps safely.
#![expect(unsafe_code, reason = "these are foreign functions")]

use std::{
    ffi::OsStr,
    fs::File,
    io,
    os::windows::{ffi::OsStrExt, io::AsRawHandle},
    path::Path,
    ptr::null_mut,
};

use tokio::net::windows::named_pipe::{NamedPipeServer, ServerOptions};
use windows_sys::Win32::{
    Foundation::{ERROR_SUCCESS, LocalFree},
    Security::{
        Authorization::{
            ConvertStringSecurityDescriptorToSecurityDescriptorW, SDDL_REVISION_1, SE_FILE_OBJECT,
            SetNamedSecurityInfoW,
        },
        DACL_SECURITY_INFORMATION, GetSecurityDescriptorDacl, PROTECTED_DACL_SECURITY_INFORMATION,
        PSECURITY_DESCRIPTOR, SECURITY_ATTRIBUTES,
    },
    System::Console::{STD_HANDLE, SetStdHandle},
};

/// A security descriptor that Windows has allocated.
struct Descriptor(PSECURITY_DESCRIPTOR);

impl Descriptor {
    fn parse(sddl: &str) -> io::Result<Self> {
        let (sddl, mut parsed) = (wide(sddl.as_ref()), null_mut());
        // SAFETY: `sddl` is terminated, `parsed` is writable, and the length is optional.
        check(unsafe {
            ConvertStringSecurityDescriptorToSecurityDescriptorW(
                sddl.as_ptr(),
                SDDL_REVISION_1,
                &raw mut parsed,
                null_mut(),
            )
        })?;
        Ok(Self(parsed))
    }
}

impl Drop for Descriptor {
    fn drop(&mut self) {
        // SAFETY: the descriptor came from `LocalAlloc`, and has no other owner.
        unsafe { LocalFree(self.0) };
    }
}

/// Replaces the access control list of `dir`, and the entries that its files have inherited.
pub(super) fn set_dacl(dir: &Path, sddl: &str) -> io::Result<()> {
    let descriptor = Descriptor::parse(sddl)?;
    let (mut is_present, mut is_default, mut dacl) = (0, 0, null_mut());
    // SAFETY: the descriptor is valid, and the other arguments are writable.
    check(unsafe {
        GetSecurityDescriptorDacl(
            descriptor.0,
            &raw mut is_present,
            &raw mut dacl,
            &raw mut is_default,
        )
    })?;
    if dacl.is_null() {
        // A null list would grant full access to all users.
        return Err(io::Error::other("the security descriptor has no access control list"));
    }
    let dir = wide(dir.as_os_str());
    // SAFETY: `dir` is terminated, and `dacl` points into `descriptor`, which outlives the call.
    // Owner, group and audit list are not selected, so they may be null.
    let code = unsafe {
        SetNamedSecurityInfoW(
            dir.as_ptr(),
            SE_FILE_OBJECT,
            DACL_SECURITY_INFORMATION | PROTECTED_DACL_SECURITY_INFORMATION,
            null_mut(),
            null_mut(),
            dacl,
            null_mut(),
        )
    };
    match code {
        ERROR_SUCCESS => Ok(()),
        code => Err(io::Error::from_raw_os_error(code.cast_signed())),
    }
}

/// Creates an instance of a named pipe, with the access control list of `sddl`.
pub(crate) fn create_pipe(
    options: &ServerOptions,
    name: &Path,
    sddl: &str,
) -> io::Result<NamedPipeServer> {
    let descriptor = Descriptor::parse(sddl)?;
    let mut attributes = SECURITY_ATTRIBUTES {
        nLength: size_of::<SECURITY_ATTRIBUTES>() as u32,
        lpSecurityDescriptor: descriptor.0,
        bInheritHandle: 0,
    };
    // SAFETY: the attributes and their descriptor are valid, and outlive the call.
    unsafe { options.create_with_security_attributes_raw(name, (&raw mut attributes).cast()) }
}

/// Redirects a standard stream to `file`, which must stay open until the stream is redirected again.
pub(super) fn set_std_handle(stream: STD_HANDLE, file: &File) -> io::Result<()> {
    // SAFETY: the call only stores the handle.
    check(unsafe { SetStdHandle(stream, file.as_raw_handle()) })
}

/// Sets an environment variable of this process.
pub(super) fn set_variable(name: &str, value: &Path) {
    // SAFETY: Windows locks the environment, so this is sound there with any number of threads.
    unsafe { std::env::set_var(name, value) };
}

fn wide(text: &OsStr) -> Vec<u16> {
    text.encode_wide().chain([0]).collect()
}

fn check(succeeded: i32) -> io::Result<()> {
    if succeeded == 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
}
