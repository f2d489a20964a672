//! Files and directories whose access control list names only the current user and the system.
//!
//! The lists are written and read as text, in the Security Descriptor Definition Language.

use std::fs::File;
use std::os::windows::io::FromRawHandle;
use std::path::Path;
use std::{io, ptr, slice};

use windows_sys::Win32::Foundation::{GENERIC_WRITE, HANDLE, INVALID_HANDLE_VALUE, LocalFree};
use windows_sys::Win32::Security::Authorization::{
    ConvertSecurityDescriptorToStringSecurityDescriptorW, ConvertSidToStringSidW,
    ConvertStringSecurityDescriptorToSecurityDescriptorW, SDDL_REVISION_1,
};
use windows_sys::Win32::Security::{
    DACL_SECURITY_INFORMATION, GetFileSecurityW, GetTokenInformation, SECURITY_ATTRIBUTES, TOKEN_USER,
    TokenUser,
};
use windows_sys::Win32::Storage::FileSystem::{
    CREATE_NEW, CreateDirectoryW, CreateFileW, FILE_FLAG_OPEN_REPARSE_POINT, FILE_SHARE_DELETE,
    FILE_SHARE_READ,
};
use windows_sys::core::{BOOL, PWSTR};

use super::files::native;
use super::{check, wide};

/// What `GetCurrentProcessToken` returns, which is an inline function of the SDK.
const PROCESS_TOKEN: HANDLE = -4_isize as HANDLE;
/// The short name of the system's account.
const SYSTEM: &str = "SY";

pub(crate) fn create_private_directory(path: &Path) -> io::Result<()> {
    let name = wide(&*native(path)?);
    // Files and folders inside it inherit the list.
    // SAFETY: the name ends with a zero, and the attributes are valid.
    with_attributes("OICI", |attributes| check(unsafe { CreateDirectoryW(name.as_ptr(), attributes) }))
}

pub(crate) fn create_private_file(path: &Path) -> io::Result<File> {
    let name = wide(&*native(path)?);
    let shared = FILE_SHARE_READ | FILE_SHARE_DELETE;
    with_attributes("", |attributes| {
        let flags = FILE_FLAG_OPEN_REPARSE_POINT;
        let template = ptr::null_mut();
        // SAFETY: the name ends with a zero, and the attributes are valid.
        match unsafe {
            CreateFileW(name.as_ptr(), GENERIC_WRITE, shared, attributes, CREATE_NEW, flags, template)
        } {
            INVALID_HANDLE_VALUE => Err(io::Error::last_os_error()),
            // SAFETY: nothing else owns the new handle.
            handle => Ok(unsafe { File::from_raw_handle(handle) }),
        }
    })
}

pub(crate) fn is_private(path: &Path) -> io::Result<bool> {
    let name = wide(&*native(path)?);
    let part = DACL_SECURITY_INFORMATION;
    let user = current_user()?;
    let mut buffer = [0_u64; 512];
    let size = size_of_val(&buffer) as u32;
    let descriptor = buffer.as_mut_ptr().cast();
    let mut needed = 0;
    // SAFETY: the name ends with a zero, and `descriptor` has room for `size` bytes.
    check(unsafe { GetFileSecurityW(name.as_ptr(), part, descriptor, size, &raw mut needed) })?;
    // SAFETY: `descriptor` was just filled, and the call returns a text as `returned_text` needs it.
    let list = unsafe {
        returned_text(|text| {
            ConvertSecurityDescriptorToStringSecurityDescriptorW(
                descriptor,
                SDDL_REVISION_1,
                part,
                text,
                ptr::null_mut(),
            )
        })
    }?;
    // The built-in administrator also has a short name.
    let user = if user.ends_with("-500") && list.contains(";LA)") { "LA".to_owned() } else { user };
    // An entry looks like `(A;;FA;;;SY)`. A file without a list is open to all.
    let accounts: Vec<_> = list.split_terminator(')').filter_map(|entry| entry.rsplit(';').next()).collect();
    Ok(accounts.contains(&user.as_str()) && accounts.iter().all(|account| [&user, SYSTEM].contains(account)))
}

fn with_attributes<T>(
    inheritance: &str,
    create: impl FnOnce(*const SECURITY_ATTRIBUTES) -> io::Result<T>,
) -> io::Result<T> {
    // `P` keeps the entries of the parent out, and `FA` is full access.
    let list = wide(format!("D:P(A;{inheritance};FA;;;{})(A;{inheritance};FA;;;{SYSTEM})", current_user()?));
    let mut attributes =
        SECURITY_ATTRIBUTES { nLength: size_of::<SECURITY_ATTRIBUTES>() as u32, ..Default::default() };
    let descriptor = &raw mut attributes.lpSecurityDescriptor;
    // SAFETY: the text ends with a zero, and the last result is optional.
    check(unsafe {
        ConvertStringSecurityDescriptorToSecurityDescriptorW(
            list.as_ptr(),
            SDDL_REVISION_1,
            descriptor,
            ptr::null_mut(),
        )
    })?;
    let created = create(&raw const attributes);
    // SAFETY: the conversion has allocated it, and it is not used again.
    unsafe { LocalFree(attributes.lpSecurityDescriptor) };
    created
}

/// Returns the id of this process's user, such as `S-1-5-21-…`.
fn current_user() -> io::Result<String> {
    let mut buffer = [0_u64; 32];
    let mut needed = 0;
    let size = size_of_val(&buffer) as u32;
    let user = buffer.as_mut_ptr().cast::<TOKEN_USER>();
    // SAFETY: `user` has room for `size` bytes.
    check(unsafe { GetTokenInformation(PROCESS_TOKEN, TokenUser, user.cast(), size, &raw mut needed) })?;
    // SAFETY: `user` was just filled, and the call returns a text as `returned_text` needs it.
    unsafe { returned_text(|text| ConvertSidToStringSidW((*user).User.Sid, text)) }
}

/// # Safety
/// If `call` succeeds, it must have stored a text that ends with a zero, and that `LocalFree` frees.
unsafe fn returned_text(call: impl FnOnce(*mut PWSTR) -> BOOL) -> io::Result<String> {
    let mut text = ptr::null_mut();
    check(call(&raw mut text))?;
    // SAFETY: guaranteed by the caller.
    unsafe {
        let length = (0..).take_while(|index| *text.add(*index) != 0).count();
        let copy = String::from_utf16_lossy(slice::from_raw_parts(text, length));
        LocalFree(text.cast());
        Ok(copy)
    }
}
