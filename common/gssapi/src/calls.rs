//! Safe wrappers of the GSS-API functions (RFC 2744). Each handle is owned by one value, which
//! releases it.

use std::ffi::{CStr, c_char, c_int, c_void};
use std::ptr::{null, null_mut};
use std::sync::OnceLock;

use authentication::kerberos::{AcceptedToken, SecurityContext};
use libloading::Library;
use util::errors::root_cause;

const LIBRARY: &str = "libgssapi_krb5.so.2";
/// 1.2.840.113554.1.2.2
const KERBEROS: &[u8] = b"\x2a\x86\x48\x86\xf7\x12\x01\x02\x02";
/// 1.2.840.113554.1.2.2.1
const PRINCIPAL_NAME: &[u8] = b"\x2a\x86\x48\x86\xf7\x12\x01\x02\x02\x01";
const COMPLETE: u32 = 0;
const CONTINUE_NEEDED: u32 = 1;
const INDEFINITE: u32 = u32::MAX;
const USAGE_ACCEPT: c_int = 2;
const MAJOR_STATUS: c_int = 1;
const MINOR_STATUS: c_int = 2;

type Handle = *mut c_void;
type Release = unsafe extern "C" fn(*mut u32, *mut Handle) -> u32;

#[repr(C)]
struct Buffer {
    length: usize,
    value: *mut c_void,
}

#[repr(C)]
struct Oid {
    length: u32,
    elements: *const u8,
}

/// A set of OIDs, or the entries of a credential store, whose count has another type.
#[repr(C)]
struct List<Count, T> {
    count: Count,
    elements: *const T,
}

#[repr(C)]
struct StoreEntry {
    key: *const c_char,
    value: *const c_char,
}

#[derive(Clone, Debug, thiserror::Error)]
#[error("cannot load {LIBRARY}: {0}")]
pub struct LibraryError(String);

macro_rules! functions {
    ($($name:ident($($argument:ty),*);)*) => {
        /// Each function also takes a pointer to its minor status first, and returns its major status.
        pub(crate) struct Functions {
            $($name: unsafe extern "C" fn(*mut u32, $($argument),*) -> u32,)*
            _library: Library,
        }

        fn load() -> Result<Functions, libloading::Error> {
            // SAFETY: The library's initializers have no preconditions. The types are those of its
            // headers, and the functions live as long as `_library`.
            unsafe {
                let library = Library::new(LIBRARY)?;
                Ok(Functions {
                    $($name: *library.get(stringify!($name).as_bytes())?,)*
                    _library: library,
                })
            }
        }
    };
}

functions! {
    gss_import_name(*const Buffer, *const Oid, *mut Handle);
    gss_canonicalize_name(Handle, *const Oid, *mut Handle);
    gss_display_name(Handle, *mut Buffer, *mut *const Oid);
    gss_acquire_cred_from(Handle, u32, *const List<usize, Oid>, c_int, *const List<u32, StoreEntry>,
        *mut Handle, *mut Handle, *mut u32);
    gss_accept_sec_context(*mut Handle, Handle, *const Buffer, Handle, *mut Handle, *mut *const Oid,
        *mut Buffer, *mut u32, *mut u32, *mut Handle);
    gss_wrap(Handle, c_int, u32, *const Buffer, *mut c_int, *mut Buffer);
    gss_unwrap(Handle, *const Buffer, *mut Buffer, *mut c_int, *mut u32);
    gss_display_status(u32, c_int, *const Oid, *mut u32, *mut Buffer);
    gss_delete_sec_context(*mut Handle, *mut Buffer);
    gss_release_buffer(*mut Buffer);
    gss_release_cred(*mut Handle);
    gss_release_name(*mut Handle);
}

/// A name or a credential.
struct Owned {
    handle: Handle,
    release: Release,
}

impl Drop for Owned {
    fn drop(&mut self) {
        if !self.handle.is_null() {
            // SAFETY: The library has returned the handle, and `release` belongs to its type.
            unsafe { (self.release)(&mut 0, &mut self.handle) };
        }
    }
}

impl Buffer {
    /// The library only reads such a buffer.
    fn borrowing(bytes: &[u8]) -> Self {
        Self { length: bytes.len(), value: bytes.as_ptr().cast_mut().cast() }
    }
}

impl Oid {
    fn new(bytes: &'static [u8]) -> Self {
        Self { length: bytes.len() as u32, elements: bytes.as_ptr() }
    }
}

impl Functions {
    pub(crate) fn get() -> Result<&'static Self, LibraryError> {
        static LOADED: OnceLock<Functions> = OnceLock::new();
        if let Some(loaded) = LOADED.get() {
            return Ok(loaded);
        }
        let loaded = load().map_err(|error| LibraryError(root_cause(&error)))?;
        Ok(LOADED.get_or_init(|| loaded))
    }

    /// The principal with its realm, which is the default realm if `principal` has none.
    pub(crate) fn qualify(&self, principal: &str) -> Result<String, String> {
        let (name, mut qualified) = (self.import_name(principal)?, self.empty_name());
        // SAFETY: The name is valid, and the other pointers are to live values.
        self.check(|minor| unsafe {
            (self.gss_canonicalize_name)(
                minor,
                name.handle,
                &Oid::new(KERBEROS),
                &mut qualified.handle,
            )
        })?;
        self.display_name(&qualified)
    }

    /// Starts a context that accepts only Kerberos tickets for `principal`. Fails unless the keytab has
    /// one of its keys.
    pub(crate) fn new_context(
        &'static self,
        principal: &str,
        keytab: &CStr,
        replay_cache: &CStr,
    ) -> Result<Context, String> {
        let (name, kerberos) = (self.import_name(principal)?, Oid::new(KERBEROS));
        let entries = [(c"keytab", keytab), (c"rcache", replay_cache)]
            .map(|(key, value)| StoreEntry { key: key.as_ptr(), value: value.as_ptr() });
        let store = List { count: entries.len() as u32, elements: entries.as_ptr() };
        let mechanisms = List { count: 1, elements: &kerberos };
        let mut credential = Owned { handle: null_mut(), release: self.gss_release_cred };
        // SAFETY: The name is valid, the lists outlive the call, and the last two outputs are optional.
        self.check(|minor| unsafe {
            (self.gss_acquire_cred_from)(
                minor,
                name.handle,
                INDEFINITE,
                &mechanisms,
                USAGE_ACCEPT,
                &store,
                &mut credential.handle,
                null_mut(),
                null_mut(),
            )
        })?;
        Ok(Context { functions: self, credential, handle: null_mut() })
    }

    fn empty_name(&self) -> Owned {
        Owned { handle: null_mut(), release: self.gss_release_name }
    }

    fn import_name(&self, principal: &str) -> Result<Owned, String> {
        let (text, mut name) = (Buffer::borrowing(principal.as_bytes()), self.empty_name());
        // SAFETY: All pointers are to live values.
        self.check(|minor| unsafe {
            (self.gss_import_name)(minor, &text, &Oid::new(PRINCIPAL_NAME), &mut name.handle)
        })?;
        Ok(name)
    }

    fn display_name(&self, name: &Owned) -> Result<String, String> {
        // SAFETY: The library rejects a null name, and the name type is optional.
        let (_, text) = self.check_output(|minor, output| unsafe {
            (self.gss_display_name)(minor, name.handle, output, null_mut())
        })?;
        String::from_utf8(text).map_err(|_| "the principal is not UTF-8".into())
    }

    /// Makes a call, and describes its failure. Returns whether the peer must send another token.
    fn check(&self, call: impl FnOnce(*mut u32) -> u32) -> Result<bool, String> {
        let mut minor = 0;
        match call(&mut minor) {
            COMPLETE => Ok(false),
            CONTINUE_NEEDED => Ok(true),
            major if minor == 0 => Err(self.describe(major, MAJOR_STATUS)),
            // The library gives even a mechanism's status 0 a code of its own.
            major => Err(match self.describe(minor, MINOR_STATUS) {
                text if text == "Success" => self.describe(major, MAJOR_STATUS),
                text => text,
            }),
        }
    }

    /// Like [`Self::check`], for a call that fills a buffer.
    fn check_output(
        &self,
        call: impl FnOnce(*mut u32, *mut Buffer) -> u32,
    ) -> Result<(bool, Vec<u8>), String> {
        let mut output = Buffer { length: 0, value: null_mut() };
        let result = self.check(|minor| call(minor, &mut output));
        let bytes = self.take(output);
        result.map(|needs_more| (needs_more, bytes))
    }

    fn describe(&self, status: u32, kind: c_int) -> String {
        let mut text = Buffer { length: 0, value: null_mut() };
        // SAFETY: The mechanism is optional, and the other pointers are to live values.
        unsafe { (self.gss_display_status)(&mut 0, status, kind, null(), &mut 0, &mut text) };
        String::from_utf8_lossy(&self.take(text)).into_owned()
    }

    /// Copies and releases a buffer that the library has filled, or has left empty.
    fn take(&self, mut buffer: Buffer) -> Vec<u8> {
        if buffer.value.is_null() {
            return Vec::new();
        }
        // SAFETY: The library has allocated `length` bytes at `value`, and nothing else refers to them.
        unsafe {
            let bytes =
                std::slice::from_raw_parts(buffer.value.cast::<u8>(), buffer.length).to_vec();
            (self.gss_release_buffer)(&mut 0, &mut buffer);
            bytes
        }
    }
}

/// The server's end of one client's security context.
pub(crate) struct Context {
    functions: &'static Functions,
    credential: Owned,
    handle: Handle,
}

// SAFETY: The library lets any thread use a handle, one at a time, and no other value has these.
unsafe impl Send for Context {}

impl SecurityContext for Context {
    fn accept(&mut self, token: &[u8]) -> Result<AcceptedToken, String> {
        let functions = self.functions;
        let (input, mut client) = (Buffer::borrowing(token), functions.empty_name());
        let mut lifetime_s = 0;
        // SAFETY: The context is null or valid, the credential is valid, and what is null is optional.
        let (needs_more, response) = functions.check_output(|minor, output| unsafe {
            (functions.gss_accept_sec_context)(
                minor,
                &mut self.handle,
                self.credential.handle,
                &input,
                null_mut(),
                &mut client.handle,
                null_mut(),
                output,
                null_mut(),
                &mut lifetime_s,
                null_mut(),
            )
        })?;
        let client = (!needs_more).then(|| functions.display_name(&client)).transpose()?;
        Ok(AcceptedToken { response, client, lifetime_s })
    }

    fn wrap(&mut self, message: &[u8]) -> Result<Vec<u8>, String> {
        let input = Buffer::borrowing(message);
        // SAFETY: The library rejects a null context, and the confidentiality state is optional.
        let wrapped = self.functions.check_output(|minor, output| unsafe {
            (self.functions.gss_wrap)(minor, self.handle, 0, 0, &input, null_mut(), output)
        });
        Ok(wrapped?.1)
    }

    fn unwrap(&mut self, token: &[u8]) -> Result<Vec<u8>, String> {
        let input = Buffer::borrowing(token);
        // SAFETY: The library rejects a null context, and the last two outputs are optional.
        let unwrapped = self.functions.check_output(|minor, output| unsafe {
            (self.functions.gss_unwrap)(minor, self.handle, &input, output, null_mut(), null_mut())
        });
        Ok(unwrapped?.1)
    }
}

impl Drop for Context {
    fn drop(&mut self) {
        if !self.handle.is_null() {
            // SAFETY: The library has returned the handle, and the output token is optional.
            unsafe {
                (self.functions.gss_delete_sec_context)(&mut 0, &mut self.handle, null_mut())
            };
        }
    }
}
