//! The `--bootstrap` flag, which takes the same values and variable as that of the other client commands.

use crate::node::resolve;
use millrace_client::text::bare;
use std::net::TcpStream;
use std::time::Duration;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(clap::Args, Clone)]
pub struct Bootstrap {
    /// Bootstrap servers, separated by commas; the first reachable one is used
    #[arg(
        long,
        short = 'b',
        env = "MILLRACE_BOOTSTRAP",
        hide_env_values = true,
        value_name = "HOST:PORT",
        value_delimiter = ',',
        value_parser = address,
        default_value = "127.0.0.1:9092"
    )]
    bootstrap: Vec<String>,
}

fn address(text: &str) -> Result<String, String> {
    let address = match bare(text).split_once("://") {
        Some((scheme, address)) if scheme.eq_ignore_ascii_case("PLAINTEXT") => address,
        Some(_) | None => bare(text),
    };
    let is_host = |host: &str| !host.is_empty() && !host.contains('/');
    match address.rsplit_once(':') {
        Some((host, port)) if is_host(host) && port.parse::<u16>().is_ok() => Ok(address.into()),
        Some(_) | None => Err("expected HOST:PORT, for example 127.0.0.1:9092".into()),
    }
}

impl Bootstrap {
    /// The first server that accepts a connection. The last one is not probed: if it fails too, the run reports why.
    pub fn choose(&self) -> &str {
        let (last, others) = self.bootstrap.split_last().expect("there is a default");
        let accepts = |server: &&String| {
            resolve(server).is_ok_and(|at| TcpStream::connect_timeout(&at, CONNECT_TIMEOUT).is_ok())
        };
        others.iter().find(accepts).unwrap_or(last)
    }
}
