//! Reads credentials from variables, and from a file whose changes it follows.

use async_trait::async_trait;
use millrace_common::failure::Failure;
use millrace_common::user_input::visible_path;
use millrace_plumbing::input;
use millrace_plumbing::text::bare;
use object_store::CredentialProvider;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::Mutex;

const RELOAD_INTERVAL: Duration = Duration::from_secs(10);
const FILE_BYTES_MAX: u64 = 1 << 20;

pub(crate) type Provider<C> = Arc<dyn CredentialProvider<Credential = C>>;
/// An error repeats none of the content.
type Parse<C> = dyn Fn(&[u8]) -> Result<Provider<C>, String> + Send + Sync;

/// Without the quotes and carriage return that an environment file leaves. An empty variable is unset.
pub(crate) fn variable(name: &str) -> Option<String> {
    Some(bare(&std::env::var_os(name)?.to_string_lossy()).to_owned())
        .filter(|value| !value.is_empty())
}

fn read(path: &Path) -> Result<Vec<u8>, String> {
    let bytes = input::read_file(path, FILE_BYTES_MAX).map_err(|error| error.to_string())?;
    bytes.ok_or_else(|| format!("it has more than {FILE_BYTES_MAX} bytes"))
}

pub(crate) struct ReloadedFile<C> {
    path: PathBuf,
    parse: Box<Parse<C>>,
    /// The last valid content, and the time of the last read.
    latest: Mutex<(Provider<C>, Instant)>,
}

impl<C> ReloadedFile<C> {
    /// `setting` is the flag or variable that names the file.
    pub fn open(
        setting: &str,
        path: &Path,
        parse: impl Fn(&[u8]) -> Result<Provider<C>, String> + Send + Sync + 'static,
    ) -> Result<ReloadedFile<C>, Failure> {
        let provider = read(path).and_then(|bytes| parse(&bytes)).map_err(|why| {
            // What names no file may be the keys themselves, which can also be too long for a name.
            let name = match path.try_exists() {
                Ok(true) => visible_path(path),
                Ok(false) | Err(_) => "the file".to_owned(),
            };
            Failure::new(format!("{setting}: cannot use {name}: {why}"))
        })?;
        Ok(ReloadedFile {
            path: path.to_owned(),
            parse: Box::new(parse),
            latest: Mutex::new((provider, Instant::now())),
        })
    }
}

impl<C> std::fmt::Debug for ReloadedFile<C> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("ReloadedFile").field(&self.path).finish()
    }
}

#[async_trait]
impl<C: Send + Sync> CredentialProvider for ReloadedFile<C> {
    type Credential = C;

    async fn get_credential(&self) -> object_store::Result<Arc<C>> {
        let (provider, read_at) = &mut *self.latest.lock().await;
        if read_at.elapsed() >= RELOAD_INTERVAL {
            *read_at = Instant::now();
            // A pipe can be read only once.
            if self.path.is_file() || !self.path.exists() {
                match read(&self.path).and_then(|bytes| (self.parse)(&bytes)) {
                    Ok(new) => *provider = new,
                    Err(why) => tracing::warn!(
                        "keeping the previous credentials: cannot use {}: {why}",
                        visible_path(&self.path)
                    ),
                }
            }
        }
        provider.get_credential().await
    }
}
