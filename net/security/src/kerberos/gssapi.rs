//! Safe wrappers of the GSS-API functions (RFC 2744) in MIT's library. Every handle is released when dropped.

use super::KerberosError;
use libloading::Library;
use std::ffi::{CString, c_char, c_int, c_void};
use std::ptr::{null, null_mut};
use std::sync::LazyLock;
use std::time::Duration;

const LIBRARY: &str = "libgssapi_krb5.so.2";

const CONTINUE_NEEDED: u32 = 1;
const INDEFINITE: u32 = u32::MAX;
/// Mutual authentication, sequencing and integrity.
const CONTEXT_FLAGS: u32 = 2 | 8 | 32;
const MAJOR_STATUS: c_int = 1;
const MINOR_STATUS: c_int = 2;
/// The first code of Kerberos' error table.
const ERROR_BASE: i32 = -1_765_328_384;
/// `KG_KEYTAB_NOMATCH`, from the table of the GSS-API mechanism.
const KEYTAB_MISMATCH: i32 = 39_756_033 - ERROR_BASE;

type Handle = *mut c_void;

#[repr(C)]
struct Buffer {
    length: usize,
    value: *const u8,
}

impl Buffer {
    fn of(bytes: &[u8]) -> Buffer {
        Buffer {
            length: bytes.len(),
            value: bytes.as_ptr(),
        }
    }
}

#[repr(C)]
struct Oid {
    length: u32,
    elements: *const u8,
}

const fn oid(bytes: &'static [u8]) -> Oid {
    Oid {
        length: bytes.len() as u32,
        elements: bytes.as_ptr(),
    }
}

/// 1.2.840.113554.1.2.2. Naming the mechanism excludes SPNEGO and the system's plug-ins.
const KERBEROS: &Oid = &oid(b"\x2a\x86\x48\x86\xf7\x12\x01\x02\x02");
const PRINCIPAL_NAME: &Oid = &oid(b"\x2a\x86\x48\x86\xf7\x12\x01\x02\x02\x01");
const HOST_BASED_NAME: &Oid = &oid(b"\x2a\x86\x48\x86\xf7\x12\x01\x02\x01\x04");

#[repr(C)]
struct OidSet {
    count: usize,
    elements: *const Oid,
}

#[repr(C)]
struct Store {
    count: u32,
    elements: *const [*const c_char; 2],
}

/// Each function also takes the minor status first, and returns the major status.
macro_rules! functions {
    ($($name:ident($($argument:ty),*);)*) => {
        struct Functions {
            $($name: unsafe extern "C" fn(*mut u32, $($argument),*) -> u32,)*
            _library: Library,
        }

        impl Functions {
            fn load() -> Result<Functions, libloading::Error> {
                // SAFETY: the library's initializers have no preconditions, the signatures are those of its headers, and the
                // pointers do not outlive the library.
                unsafe {
                    let library = Library::new(LIBRARY)?;
                    Ok(Functions {
                        $($name: *library.get(stringify!($name))?,)*
                        _library: library,
                    })
                }
            }
        }
    };
}

functions! {
    gss_import_name(&Buffer, &Oid, &mut Handle);
    gss_canonicalize_name(Handle, &Oid, &mut Handle);
    gss_display_name(Handle, &mut Buffer, *mut Handle);
    gss_acquire_cred_from(Handle, u32, &OidSet, c_int, *const Store, &mut Handle, *mut Handle, *mut u32);
    gss_init_sec_context(Handle, &mut Handle, Handle, &Oid, u32, u32, Handle, &Buffer, *mut Handle, &mut Buffer, *mut u32, *mut u32);
    gss_accept_sec_context(&mut Handle, Handle, &Buffer, Handle, &mut Handle, *mut Handle, &mut Buffer, *mut u32, *mut u32, *mut Handle);
    gss_wrap(Handle, c_int, u32, &Buffer, *mut c_int, &mut Buffer);
    gss_unwrap(Handle, &Buffer, &mut Buffer, *mut c_int, *mut u32);
    gss_display_status(u32, c_int, *const Oid, &mut u32, &mut Buffer);
    gss_release_buffer(&mut Buffer);
    gss_release_name(&mut Handle);
    gss_release_cred(&mut Handle);
    gss_delete_sec_context(&mut Handle, *mut Buffer);
}

/// The loaded library.
#[derive(Clone, Copy)]
pub(super) struct Gssapi(&'static Functions);

const REPLAY: i32 = 34;

/// The remedy for a minor status, by its number in Kerberos' error table.
fn remedy(minor: u32) -> &'static str {
    match minor.cast_signed().wrapping_sub(ERROR_BASE) {
        6 => "The KDC does not know the principal: check its spelling and realm.",
        7 => {
            "The KDC does not know the service: connect by the host name in the broker's principal, and check sasl.kerberos.service.name."
        }
        24 | 31 | 44 | 45 => {
            "The keytab's key differs from the KDC's: export the keytab again, and renew the client's tickets."
        }
        32 => "The ticket has expired: run kinit, and check the clocks.",
        33 | 37 | 148 => {
            "The clocks of the client, the broker and the KDC are too far apart: synchronize them with NTP."
        }
        REPLAY => "Connect again with a new token.",
        35 => {
            "The ticket is for another service or key: compare it with `klist -k` of the broker's keytab."
        }
        141 | 195 => "There is no ticket: run kinit, or name a keytab.",
        154 | 156 | 220 | 224 => {
            "Check the realm and its KDC in /etc/krb5.conf, or in the file that KRB5_CONFIG names."
        }
        181 | KEYTAB_MISMATCH => {
            "The keytab has no key for the principal: `klist -k` lists its principals."
        }
        _ => {
            "Check the keytab, the principal and krb5.conf. KRB5_TRACE=/dev/stderr shows the details."
        }
    }
}

impl Gssapi {
    pub(super) fn load() -> Result<Gssapi, KerberosError> {
        static LOADED: LazyLock<Result<Functions, libloading::Error>> =
            LazyLock::new(Functions::load);
        LOADED.as_ref().map(Gssapi).map_err(|error| {
            let cause = std::error::Error::source(error).unwrap_or(error);
            KerberosError::new(
                format!("cannot load the Kerberos library {LIBRARY}: {cause}"),
                "Install MIT Kerberos 1.18 or later: libgssapi-krb5-2 on Debian and Ubuntu, krb5-libs on Red Hat.",
            )
        })
    }

    /// Runs a function, and returns whether it is complete, and a copy of the buffer that it has filled.
    fn call(
        self,
        function: impl FnOnce(&mut u32, &mut Buffer) -> u32,
    ) -> Result<(bool, Vec<u8>), KerberosError> {
        let (major, minor, output) = self.call_raw(function);
        if major & !CONTINUE_NEEDED == 0 {
            return Ok((major == 0, output));
        }
        let (status, kind) = match minor {
            0 => (major, MAJOR_STATUS),
            _ => (minor, MINOR_STATUS),
        };
        // SAFETY: every pointer is valid or optional.
        let (_, _, text) = self.call_raw(|minor, text| unsafe {
            (self.0.gss_display_status)(minor, status, kind, null(), &mut 0, text)
        });
        let text = String::from_utf8_lossy(&text);
        let text = match text.trim_end_matches('\0') {
            "" | "Success" => format!("GSS-API status {major:#x}"),
            text => text.to_owned(),
        };
        Err(KerberosError {
            is_transient: minor.cast_signed().wrapping_sub(ERROR_BASE) == REPLAY,
            ..KerberosError::new(text, remedy(minor))
        })
    }

    fn call_raw(self, function: impl FnOnce(&mut u32, &mut Buffer) -> u32) -> (u32, u32, Vec<u8>) {
        let (mut minor, mut buffer) = (
            0,
            Buffer {
                length: 0,
                value: null(),
            },
        );
        let major = function(&mut minor, &mut buffer);
        if buffer.value.is_null() {
            return (major, minor, Vec::new());
        }
        // SAFETY: the library has allocated this many bytes, which are copied before their release.
        unsafe {
            let output = std::slice::from_raw_parts(buffer.value, buffer.length).to_vec();
            (self.0.gss_release_buffer)(&mut 0, &mut buffer);
            (major, minor, output)
        }
    }

    fn import(self, text: &str, kind: &Oid) -> Result<Name, KerberosError> {
        let (mut name, text) = (Name(self, null_mut()), Buffer::of(text.as_bytes()));
        // SAFETY: the buffer's bytes outlive the call.
        self.call(|minor, _| unsafe { (self.0.gss_import_name)(minor, &text, kind, &mut name.1) })?;
        Ok(name)
    }

    pub(super) fn principal(self, text: &str) -> Result<Name, KerberosError> {
        self.import(text, PRINCIPAL_NAME)
    }

    pub(super) fn service(self, service: &str, host: &str) -> Result<Name, KerberosError> {
        self.import(&format!("{service}@{host}"), HOST_BASED_NAME)
    }

    /// `store` has MIT's keys, such as `keytab` and `ccache`. Without a name, the credential is that of the ticket cache.
    pub(super) fn credential(
        self,
        name: Option<&Name>,
        usage: Usage,
        store: &[(&str, &str)],
    ) -> Result<Credential, KerberosError> {
        let texts = store
            .iter()
            .map(|(key, value)| Ok([CString::new(*key)?, CString::new(*value)?]));
        let texts: Vec<_> = texts
            .collect::<Result<_, std::ffi::NulError>>()
            .map_err(|_| KerberosError::new("a path contains a NUL byte", "Correct the path."))?;
        let pointers = Vec::from_iter(
            texts
                .iter()
                .map(|[key, value]| [key.as_ptr(), value.as_ptr()]),
        );
        let store = Store {
            count: pointers.len() as u32,
            elements: pointers.as_ptr(),
        };
        let store = if pointers.is_empty() {
            null()
        } else {
            &raw const store
        };
        let (name, mechanisms) = (
            name.map_or(null_mut(), |name| name.1),
            OidSet {
                count: 1,
                elements: KERBEROS,
            },
        );
        let mut credential = Credential(self, null_mut());
        // SAFETY: the store's strings outlive the call, and the null pointers are optional outputs.
        self.call(|minor, _| unsafe {
            (self.0.gss_acquire_cred_from)(
                minor,
                name,
                INDEFINITE,
                &mechanisms,
                usage as c_int,
                store,
                &mut credential.1,
                null_mut(),
                null_mut(),
            )
        })?;
        Ok(credential)
    }

    pub(super) fn context(self) -> Context {
        Context(self, null_mut())
    }
}

#[derive(Clone, Copy)]
pub(super) enum Usage {
    Initiate = 1,
    Accept = 2,
}

macro_rules! handles {
    ($($name:ident: $release:ident($($argument:expr)?);)*) => {$(
        pub(super) struct $name(Gssapi, Handle);

        // SAFETY: a handle is tied to no thread. It is not `Sync`, so one thread uses it at a time.
        unsafe impl Send for $name {}

        impl Drop for $name {
            fn drop(&mut self) {
                if !self.1.is_null() {
                    // SAFETY: the library has returned the handle, and nothing else owns it.
                    unsafe { (self.0.0.$release)(&mut 0, &mut self.1 $(, $argument)?) };
                }
            }
        }
    )*};
}

handles! {
    Name: gss_release_name();
    Credential: gss_release_cred();
    Context: gss_delete_sec_context(null_mut());
}

impl Name {
    /// The principal with its realm.
    pub(super) fn canonical(&self) -> Result<String, KerberosError> {
        let (gssapi, mut name) = (self.0, Name(self.0, null_mut()));
        // SAFETY: the handle is valid.
        gssapi.call(|minor, _| unsafe {
            (gssapi.0.gss_canonicalize_name)(minor, self.1, KERBEROS, &mut name.1)
        })?;
        // SAFETY: the call above has succeeded, and the name type is an optional output.
        let (_, text) = gssapi.call(|minor, text| unsafe {
            (gssapi.0.gss_display_name)(minor, name.1, text, null_mut())
        })?;
        String::from_utf8(text)
            .map_err(|_| KerberosError::new("the principal is not UTF-8", "Rename the principal."))
    }
}

impl Context {
    /// Returns whether the context is established, and the token for the server.
    pub(super) fn initiate(
        &mut self,
        credential: &Credential,
        target: &Name,
        token: &[u8],
    ) -> Result<(bool, Vec<u8>), KerberosError> {
        let (gssapi, token) = (self.0, Buffer::of(token));
        // SAFETY: the handles are valid, and the null pointers are the channel bindings and optional outputs.
        gssapi.call(|minor, output| unsafe {
            let initiate = gssapi.0.gss_init_sec_context;
            initiate(
                minor,
                credential.1,
                &mut self.1,
                target.1,
                KERBEROS,
                CONTEXT_FLAGS,
                0,
                null_mut(),
                &token,
                null_mut(),
                output,
                null_mut(),
                null_mut(),
            )
        })
    }

    /// Returns the client's name, the token for mutual authentication, which may be empty, and how long the ticket stays valid. The library
    /// adds the allowed clock skew to that time.
    pub(super) fn accept(
        &mut self,
        credential: &Credential,
        token: &[u8],
    ) -> Result<(Name, Vec<u8>, Duration), KerberosError> {
        let (gssapi, token, mut client) = (self.0, Buffer::of(token), Name(self.0, null_mut()));
        let mut seconds_left: u32 = 0;
        // SAFETY: as in `initiate`.
        let (is_complete, output) = gssapi.call(|minor, output| unsafe {
            let accept = gssapi.0.gss_accept_sec_context;
            accept(
                minor,
                &mut self.1,
                credential.1,
                &token,
                null_mut(),
                &mut client.1,
                null_mut(),
                output,
                null_mut(),
                &raw mut seconds_left,
                null_mut(),
            )
        })?;
        if !is_complete {
            return Err(KerberosError::new(
                "the token is not a complete Kerberos request",
                "Check the client's SASL settings.",
            ));
        }
        Ok((client, output, Duration::from_secs(u64::from(seconds_left))))
    }

    /// Protects the integrity of a message, without encrypting it.
    pub(super) fn wrap(&mut self, message: &[u8]) -> Result<Vec<u8>, KerberosError> {
        let (gssapi, message) = (self.0, Buffer::of(message));
        // SAFETY: the library rejects a context that is not established.
        let (_, token) = gssapi.call(|minor, output| unsafe {
            (gssapi.0.gss_wrap)(minor, self.1, 0, 0, &message, null_mut(), output)
        })?;
        Ok(token)
    }

    pub(super) fn unwrap(&mut self, token: &[u8]) -> Result<Vec<u8>, KerberosError> {
        // The library may rotate a token in place.
        let mut token = token.to_vec();
        let (gssapi, token) = (
            self.0,
            Buffer {
                length: token.len(),
                value: token.as_mut_ptr(),
            },
        );
        // SAFETY: as in `wrap`.
        let (_, message) = gssapi.call(|minor, output| unsafe {
            (gssapi.0.gss_unwrap)(minor, self.1, &token, output, null_mut(), null_mut())
        })?;
        Ok(message)
    }
}
