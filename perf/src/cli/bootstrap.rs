//! The `--bootstrap` flag, which takes the same values and variable as that of the other client commands.

use crate::node::{CONNECT_TIMEOUT, resolve};
use millrace_plumbing::host_port::HostPort;
use std::net::TcpStream;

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
    text.parse().map(|address: HostPort| address.to_string())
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
