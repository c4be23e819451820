//! Fuzzes the configuration file. A value that parses must round-trip, and a rejected value must have no effect.

use millrace_common::config::parse_file;
use millrace_common::host::Machine;
use millrace_plumbing::byte_size::ByteSize;
use millrace_plumbing::host_port::HostPort;
use std::fmt::Display;
use std::str::FromStr;

pub fn config(data: &[u8]) {
    let Ok(text) = std::str::from_utf8(data) else {
        return;
    };
    let Ok(settings) = parse_file(text) else {
        return;
    };
    let named = settings.advertise.iter().chain(&settings.listen);
    let addresses = named.map(|named| &named.at);
    addresses
        .chain(settings.admin_listen.iter().map(|admin| &admin.0.at))
        .for_each(same);
    settings.memory.iter().for_each(same);
    settings.cpus.iter().for_each(same);
    let machine = Machine {
        cpus: vec![0, 1, 4],
        parallelism: 2,
        memory_bytes: 8 << 30,
    };
    match settings.with_defaults(&machine) {
        Ok(config) => {
            assert!(config.shards > 0 && !config.cpus.is_empty());
            let first = &config.listeners[0].addresses[0];
            assert!(config.node_id >= 0);
            let last_port = usize::from(first.port) + config.shards;
            assert!(
                !config.advertise_cores || last_port <= usize::from(u16::MAX) || first.port == 0
            );
            same::<HostPort>(&config.admin_listen);
            same(&ByteSize(config.memory_bytes));
        }
        Err(failure) => assert!(!failure.to_string().is_empty()),
    }
}

fn same<T: Display + FromStr + PartialEq>(value: &T) {
    let text = value.to_string();
    // Text that does not parse is None, and fails below with the text itself.
    let again = text.parse::<T>().ok();
    assert!(
        again.as_ref() == Some(value),
        "`{text}` means something else"
    );
}
