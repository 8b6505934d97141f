//! The caller's end of a named pipe.
#![expect(unsafe_code, reason = "neither the standard library nor tokio wraps these calls")]

use std::{
    fs::{File, OpenOptions},
    io,
    os::windows::{
        fs::OpenOptionsExt,
        io::{AsHandle, AsRawHandle, BorrowedHandle, IntoRawHandle},
    },
    path::Path,
    ptr::null_mut,
};

pub(super) use tokio::net::windows::named_pipe::NamedPipeClient as Stream;
use windows_sys::Win32::{
    Foundation::{ERROR_PIPE_BUSY, ERROR_SUCCESS, LocalFree},
    Security::{
        Authorization::{GetSecurityInfo, SE_KERNEL_OBJECT},
        EqualSid, IsWellKnownSid, OWNER_SECURITY_INFORMATION, PSECURITY_DESCRIPTOR, PSID,
        WinBuiltinAdministratorsSid, WinLocalSystemSid,
    },
    Storage::FileSystem::{
        FILE_FLAG_OVERLAPPED, FILE_GENERIC_READ, FILE_WRITE_DATA, SECURITY_ANONYMOUS,
    },
};

use crate::local::RuntimeFile;

pub(super) async fn connect(address: &Path) -> io::Result<Stream> {
    // tokio would request generic write access, which includes the right to create instances of the
    // pipe. Guests must not have that.
    let pipe = OpenOptions::new()
        .access_mode(FILE_GENERIC_READ | FILE_WRITE_DATA)
        .custom_flags(FILE_FLAG_OVERLAPPED)
        .security_qos_flags(SECURITY_ANONYMOUS)
        .open(address);
    match pipe {
        // SAFETY: the handle is an open pipe in overlapped mode, and has no other owner.
        Ok(pipe) => unsafe { Stream::from_raw_handle(pipe.into_raw_handle()) },
        Err(error) if error.raw_os_error() == Some(ERROR_PIPE_BUSY.cast_signed()) => {
            Err(io::ErrorKind::WouldBlock.into())
        }
        Err(error) => Err(error),
    }
}

/// Returns whether the pipe belongs to the owner of the `node.json` in `dir`, or to the system. The
/// creator of its first instance is the owner, and cannot name another one.
pub(super) fn is_trusted(stream: &Stream, dir: &Path) -> io::Result<bool> {
    let listener = Owner::of(stream.as_handle())?;
    let author = Owner::of(File::open(dir.join(RuntimeFile::NAME))?.as_handle())?;
    // SAFETY: both ids are valid while their descriptors live.
    Ok(unsafe {
        EqualSid(listener.sid, author.sid) != 0
            || IsWellKnownSid(listener.sid, WinLocalSystemSid) != 0
            || IsWellKnownSid(listener.sid, WinBuiltinAdministratorsSid) != 0
    })
}

/// The owner of an object. `sid` points into `descriptor`.
struct Owner {
    sid: PSID,
    descriptor: PSECURITY_DESCRIPTOR,
}

impl Owner {
    fn of(object: BorrowedHandle<'_>) -> io::Result<Self> {
        let mut owner = Self { sid: null_mut(), descriptor: null_mut() };
        // SAFETY: the handle is open, and the parts that are not selected may be null.
        let code = unsafe {
            GetSecurityInfo(
                object.as_raw_handle(),
                SE_KERNEL_OBJECT,
                OWNER_SECURITY_INFORMATION,
                &raw mut owner.sid,
                null_mut(),
                null_mut(),
                null_mut(),
                &raw mut owner.descriptor,
            )
        };
        match code {
            ERROR_SUCCESS if owner.sid.is_null() => Err(io::Error::other("it has no owner")),
            ERROR_SUCCESS => Ok(owner),
            code => Err(io::Error::from_raw_os_error(code.cast_signed())),
        }
    }
}

impl Drop for Owner {
    fn drop(&mut self) {
        // SAFETY: the descriptor is null, or came from `LocalAlloc` and has no other owner.
        unsafe { LocalFree(self.descriptor) };
    }
}
