//! Finds the shared library that holds the program, as in an extension of Python or Node.js.

use std::fs::File;
use std::io;
use std::sync::OnceLock;

/// The library that holds this code; `None` if the executable does. It stays open, because a deploy
/// may put another file under its name.
pub(super) fn own() -> Option<&'static io::Result<File>> {
    static OWN: OnceLock<Option<io::Result<File>>> = OnceLock::new();
    OWN.get_or_init(|| holding(own as *const ())).as_ref()
}

#[cfg(any(target_os = "linux", target_os = "android"))]
fn holding(code: *const ()) -> Option<io::Result<File>> {
    use std::os::unix::ffi::OsStrExt;

    let maps = std::fs::read("/proc/self/maps").ok()?;
    let path = maps.split(|byte| *byte == b'\n').find_map(|line| {
        let range = line.split(|byte| *byte == b' ').next()?;
        let (start, end) = str::from_utf8(range).ok()?.split_once('-')?;
        let address = |text| usize::from_str_radix(text, 16).ok();
        let path = &line[line.iter().position(|byte| *byte == b'/')?..];
        (address(start)?..address(end)?)
            .contains(&code.addr())
            .then(|| std::ffi::OsStr::from_bytes(path))
    })?;
    // The kernel adds " (deleted)" to both paths, so a library's successor is not taken for it.
    (std::fs::read_link("/proc/self/exe").ok()? != path).then(|| File::open(path))
}

#[cfg(not(any(target_os = "linux", target_os = "android")))]
fn holding(code: *const ()) -> Option<io::Result<File>> {
    let (path, executable) = (module_of(code)?, std::env::current_exe().ok()?);
    // Either path may be relative, or lead through a link.
    let is_executable =
        path.file_name() == executable.file_name() || path.canonicalize().ok() == executable.canonicalize().ok();
    (!is_executable).then(|| File::open(path))
}

#[cfg(all(unix, not(any(target_os = "linux", target_os = "android"))))]
#[allow(unsafe_code, reason = "only the loader knows which file holds an address")]
fn module_of(code: *const ()) -> Option<std::path::PathBuf> {
    use std::ffi::{CStr, OsStr, c_char, c_int, c_void};
    use std::os::unix::ffi::OsStrExt;
    unsafe extern "C" {
        /// `Dl_info` is four pointers, of which the first is the path.
        fn dladdr(address: *const c_void, info: *mut [*const c_char; 4]) -> c_int;
    }
    let mut info = [std::ptr::null(); 4];
    // SAFETY: the call writes only `info`, and the path lives as long as this code is loaded.
    let path = unsafe { (dladdr(code.cast(), &mut info) != 0 && !info[0].is_null()).then(|| CStr::from_ptr(info[0])) };
    Some(OsStr::from_bytes(path?.to_bytes()).into())
}

#[cfg(windows)]
#[allow(unsafe_code, reason = "only the loader knows which file holds an address")]
fn module_of(code: *const ()) -> Option<std::path::PathBuf> {
    use std::ffi::{OsString, c_void};
    use std::os::windows::ffi::OsStringExt;
    #[link(name = "kernel32")]
    unsafe extern "system" {
        fn GetModuleHandleExW(flags: u32, address: *const u16, module: *mut *mut c_void) -> i32;
        fn GetModuleFileNameW(module: *mut c_void, path: *mut u16, size: u32) -> u32;
    }
    const FROM_ADDRESS: u32 = 4;
    const UNCHANGED_REFCOUNT: u32 = 2;
    let (mut module, mut path) = (std::ptr::null_mut(), vec![0; 1 << 15]);
    // SAFETY: the calls write only `module` and, within its length, `path`.
    let length = unsafe {
        (GetModuleHandleExW(FROM_ADDRESS | UNCHANGED_REFCOUNT, code.cast(), &mut module) != 0)
            .then(|| GetModuleFileNameW(module, path.as_mut_ptr(), path.len() as u32))
    };
    Some(OsString::from_wide(&path[..length? as usize]).into())
}

#[cfg(all(test, target_os = "linux", target_env = "gnu"))]
mod tests {
    use std::os::fd::AsRawFd;

    use super::*;

    #[test]
    #[allow(unsafe_code, reason = "the function is not called")]
    fn code_is_found_in_its_library_unless_the_executable_holds_it() {
        unsafe extern "C" {
            fn getpid() -> i32;
        }
        assert!(own().is_none());
        let library = holding(getpid as *const ()).unwrap().unwrap();
        let path = std::fs::read_link(format!("/proc/self/fd/{}", library.as_raw_fd())).unwrap();
        assert!(
            path.file_name().unwrap().to_string_lossy().starts_with("libc"),
            "{path:?}"
        );
    }
}
