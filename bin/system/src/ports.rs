//! Finds the processes that listen on a TCP port.

use std::fs;
use std::path::PathBuf;

/// The IDs of the processes that listen on `port`. Those of other users may be invisible.
pub fn listening_processes(port: u16) -> impl Iterator<Item = u32> {
    let sockets: Vec<PathBuf> = ["/proc/net/tcp", "/proc/net/tcp6"]
        .into_iter()
        .flat_map(fs::read_to_string)
        .flat_map(|table| listener_inodes(&table, port))
        .map(|inode| format!("socket:[{inode}]").into())
        .collect();
    let processes = fs::read_dir("/proc").into_iter().flatten().flatten();
    processes.filter_map(move |process| {
        let pid = process.file_name().to_str()?.parse().ok()?;
        let descriptors = fs::read_dir(process.path().join("fd")).ok()?.flatten();
        let mut targets = descriptors.flat_map(|fd| fs::read_link(fd.path()));
        targets
            .any(|target| sockets.contains(&target))
            .then_some(pid)
    })
}

/// Inodes of the sockets that listen on `port`, in the text of /proc/net/tcp.
fn listener_inodes(table: &str, port: u16) -> Vec<u64> {
    const LISTEN: &str = "0A";
    let inode = |line: &str| {
        let fields: Vec<&str> = line.split_whitespace().collect();
        let local = fields.get(1)?.rsplit_once(':')?.1;
        if fields.get(3) != Some(&LISTEN) || u16::from_str_radix(local, 16).ok()? != port {
            return None;
        }
        fields.get(9)?.parse().ok()
    };
    table.lines().skip(1).filter_map(inode).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn listening_sockets_are_found_in_the_table() {
        let table = "  sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   uid  timeout inode\n\
             0: 0100007F:2384 00000000:0000 0A 00000000:00000000 00:00000000 00000000     0        0 4711 1 x\n\
             1: 0100007F:2385 0100007F:2384 01 00000000:00000000 00:00000000 00000000     0        0 4712 1 x\n";
        assert_eq!(listener_inodes(table, 9092), [4711]);
        assert!(listener_inodes(table, 9093).is_empty());
    }
}
