//! Scenarios for the IDs and addresses of nodes whose disks, machines and DNS records change.

use super::scenario::{ensure, sleep_ms};
use super::site::{HOSTS, Site, assert_scenario, ip, machine, name, seeds};
use crate::sim::cluster::nodes::{CONVERGENCE_TIMEOUT, NODES};
use crate::sim::cluster::transactions::Producer;
use millrace_engine::api::PeerOptions;
use millrace_rt::{self as rt, Class};
use millrace_types::node_id::NodeId;
use std::net::{IpAddr, Ipv6Addr};
use std::time::Duration;

fn with_seeds(site: &Site, host: i32, hosts: &[i32]) -> PeerOptions {
    let mut flags = site.flags(host);
    flags.seeds = seeds(hosts);
    flags
}

#[test]
fn disks_are_replaced_in_turn_before_a_power_loss() {
    assert_scenario(async |site| {
        site.build().await?;
        for host in [3, 2, 1] {
            site.take_disk(host);
            site.start(host, site.flags(host)).await?;
            site.check(&NODES).await?;
        }
        HOSTS.into_iter().for_each(|host| site.kill(host));
        site.start_all(&HOSTS, |host| site.flags(host)).await?;
        site.check(&NODES).await
    });
}

#[test]
fn replacement_machine_takes_over_the_name() {
    assert_scenario(async |site| {
        site.build().await?;
        site.kill(3);
        site.sim.net().set_name(&name(3), &[ip(6)]);
        site.start(6, site.flags(3)).await?;
        site.check(&NODES).await
    });
}

#[test]
fn replacement_machine_with_another_name_is_given_the_node_id() {
    assert_scenario(async |site| {
        site.build().await?;
        let mut flags = with_seeds(site, 6, &[1, 2]);
        flags.node_id = Some(site.node_of(3));
        site.kill(3);
        site.start(6, flags).await?;
        site.check(&NODES).await
    });
}

#[test]
fn empty_disk_does_not_replace_a_running_member() {
    assert_scenario(async |site| {
        site.build().await?;
        let mut flags = with_seeds(site, 3, &[1]);
        flags.listen = seeds(&[6]).pop();
        let error = site.start_copy(6, flags).await.unwrap_err();
        assert!(
            error.contains(&name(3)) && error.contains(&name(6)),
            "{error}"
        );
        site.check(&NODES).await
    });
}

#[test]
fn addresses_of_two_members_need_a_node_id() {
    assert_scenario(async |site| {
        site.build().await?;
        site.take_disk(3);
        let mut flags = with_seeds(site, 2, &[1]);
        flags.listen = seeds(&[3]).pop();
        let error = site.start(3, flags).await.unwrap_err();
        ensure(error.contains("--node-id"), error)
    });
}

#[test]
fn seeds_of_two_clusters_are_rejected() {
    assert_scenario(async |site| {
        site.build().await?;
        let mut other = with_seeds(site, 6, &[]);
        other.listen = seeds(&[6]).pop();
        site.start_copy(6, other).await?;
        site.take_disk(3);
        for node_id in [None, Some(NodeId(3))] {
            let mut flags = with_seeds(site, 3, &[6, 1, 2]);
            flags.node_id = node_id;
            let error = site.start_copy(3, flags).await.err().unwrap_or_default();
            ensure(error.contains("different clusters"), error)?;
        }
        Ok(())
    });
}

#[test]
fn names_resolve_late() {
    for names_itself in [true, false] {
        assert_scenario(async |site| {
            let net = site.sim.net();
            for host in [2, 3] {
                net.set_name(&name(host), &[]);
            }
            rt::spawn(Class::Background, async move {
                for host in [2, 3] {
                    sleep_ms(4_000).await;
                    net.set_name(&name(host), &[ip(host)]);
                }
            });
            site.build_with(|host| {
                let mut flags = site.flags(host);
                flags.client_address.take_if(|_| !names_itself);
                flags
            })
            .await
        });
    }
}

#[test]
fn every_address_of_a_name_is_tried() {
    assert_scenario(async |site| {
        for host in HOSTS {
            let v6 = IpAddr::V6(Ipv6Addr::new(0xfd00, 0, 0, 0, 0, 0, 0, host as u16));
            site.sim.net().set_addresses(machine(host), &[ip(host), v6]);
            site.sim.net().set_name(&name(host), &[ip(100 + host), v6]);
        }
        site.build().await
    });
}

#[test]
fn names_still_resolve_to_the_old_addresses() {
    assert_scenario(async |site| {
        site.build().await?;
        let net = site.sim.net();
        // The machines exchange their addresses.
        let moved = |host: i32| [ip(host % 3 + 1)];
        for host in HOSTS {
            site.kill(host);
            net.set_addresses(machine(host), &moved(host));
        }
        rt::spawn(Class::Background, async move {
            sleep_ms(5_000).await;
            for host in HOSTS {
                net.set_name(&name(host), &moved(host));
            }
        });
        site.start_all(&HOSTS, |host| site.flags(host)).await?;
        site.check(&NODES).await
    });
}

#[test]
fn all_addresses_change_at_once() {
    assert_scenario(async |site| {
        site.build().await?;
        let new = [4, 5, 6];
        for (from, to) in HOSTS.into_iter().zip(new) {
            site.move_disk(from, to);
        }
        site.start_all(&new, |host| site.flags_among(new, host))
            .await?;
        site.check(&NODES).await?;
        // The new addresses are stored, so the seeds are no longer needed.
        new.into_iter().for_each(|host| site.kill(host));
        site.start_all(&new, |host| with_seeds(site, host, &[9]))
            .await?;
        site.check(&NODES).await
    });
}

#[test]
fn moved_nodes_find_each_other_through_one_name_for_all() {
    assert_scenario(async |site| {
        site.build().await?;
        let new = [4, 5, 6];
        for (from, to) in HOSTS.into_iter().zip(new) {
            site.move_disk(from, to);
        }
        // A headless service of Kubernetes.
        site.sim.net().set_name(&name(9), &new.map(ip));
        let flags = PeerOptions {
            seeds: seeds(&[9]),
            ..PeerOptions::default()
        };
        site.start_all(&new, |_| flags.clone()).await?;
        site.check(&NODES).await
    });
}

#[test]
fn one_current_address_is_enough() {
    assert_scenario(async |site| {
        site.build().await?;
        let new = [4, 5, 6];
        for (from, to) in HOSTS.into_iter().zip(new) {
            site.move_disk(from, to);
        }
        site.start_all(&new[..2], |host| site.flags_among(new, host))
            .await?;
        let follower = site.controller_first().await[1];
        site.start(6, with_seeds(site, 6, &[follower])).await?;
        site.check(&NODES).await
    });
}

#[test]
fn new_node_at_the_ip_of_an_offline_member_gets_a_new_id() {
    assert_scenario(async |site| {
        site.build().await?;
        let unnamed = PeerOptions {
            seeds: seeds(&[1]),
            ..PeerOptions::default()
        };
        assert_eq!(site.start(4, unnamed.clone()).await, Ok(NodeId(4)));
        site.kill(4);
        site.sim.net().set_addresses(machine(5), &[ip(4)]);
        site.start(5, unnamed.clone()).await?;
        site.check(&[1, 2, 3, 4, 5].map(NodeId)).await?;
        site.sim.net().set_addresses(machine(4), &[ip(7)]);
        assert_eq!(site.start(4, unnamed).await, Ok(NodeId(4)));
        site.check(&[1, 2, 3, 4, 5].map(NodeId)).await
    });
}

#[test]
fn seeds_may_be_listed_in_any_order() {
    assert_scenario(async |site| {
        site.build_with(|host| match host {
            3 => with_seeds(site, host, &[3, 1, 2]),
            _ => site.flags(host),
        })
        .await
    });
}

#[test]
fn empty_first_node_waits_for_its_seeds() {
    assert_scenario(async |site| {
        site.build().await?;
        HOSTS.into_iter().for_each(|host| site.kill(host));
        site.take_disk(1);
        let start = async |host: i32| {
            sleep_ms(if host == 1 { 0 } else { 10_000 }).await;
            site.start(host, with_seeds(site, host, &[2, 1, 3])).await
        };
        for started in rt::join_all(HOSTS.map(start).into_iter()).await {
            started?;
        }
        site.check(&NODES).await
    });
}

#[test]
fn empty_first_node_rejoins_running_peers() {
    assert_scenario(async |site| {
        site.build().await?;
        site.take_disk(1);
        sleep_ms(5_000).await;
        site.start(1, site.flags(1)).await?;
        site.check(&NODES).await
    });
}

#[test]
fn disk_is_replaced_while_a_seed_is_dead() {
    assert_scenario(async |site| {
        site.build().await?;
        site.take_disk(3);
        site.start(3, with_seeds(site, 3, &[9, 3, 1])).await?;
        site.check(&NODES).await
    });
}

#[test]
fn replaced_disk_is_put_back() {
    assert_scenario(async |site| {
        site.build().await?;
        let original = site.take_disk(3);
        site.start(3, site.flags(3)).await?;
        site.check(&NODES).await?;
        site.sim.swap_disks(machine(6), original);
        let error = site.start_copy(6, site.flags(6)).await.unwrap_err();
        assert!(error.contains("another data directory"), "{error}");
        site.take_disk(3);
        site.move_disk(6, 3);
        site.start(3, site.flags(3)).await?;
        site.check(&NODES).await?;
        // The restored node has to be a full replica and a voter.
        site.take_disk(2);
        site.start(2, site.flags(2)).await?;
        site.check(&NODES).await
    });
}

#[test]
fn pending_replacement_does_not_remove_a_needed_voter() {
    assert_scenario(async |site| {
        site.build().await?;
        let mut flags = with_seeds(site, 6, &[1]);
        flags.node_id = Some(site.node_of(2));
        site.kill(2);
        sleep_ms(5_000).await;
        site.take_disk(3);
        sleep_ms(5_000).await;
        // The replacement requests to join while there is no quorum, and is stopped.
        drop(rt::timeout(Duration::from_millis(200), site.start_copy(6, flags)).await);
        site.kill(6);
        site.start(2, site.flags(2)).await?;
        sleep_ms(10_000).await;
        site.start(3, site.flags(3)).await?;
        site.check(&NODES).await
    });
}

#[test]
fn copy_without_metadata_does_not_replace_a_running_member() {
    assert_scenario(async |site| {
        site.build().await?;
        site.copy_disk_without_metadata(2, 6);
        let started = site.start_copy(6, with_seeds(site, 6, &HOSTS)).await;
        let is_rejected = started
            .as_ref()
            .is_err_and(|why| why.contains("with a copy"));
        ensure(is_rejected, format!("startup ends with {started:?}"))?;
        site.check(&NODES).await
    });
}

#[test]
fn backup_from_before_the_cluster_grew_does_not_run() {
    assert_scenario(async |site| {
        let flags = |host| match host {
            1 => {
                let mut flags = with_seeds(site, 1, &[]);
                flags.listen = seeds(&[1]).pop();
                flags
            }
            _ => with_seeds(site, host, &[1]),
        };
        site.start(1, flags(1)).await?;
        site.kill(1);
        site.copy_disk(1, 6);
        site.build_with(flags).await?;
        let newest = site.take_disk(1);
        site.move_disk(6, 1);
        // Without seeds, the node finds out when a member connects.
        site.start(1, flags(1)).await?;
        site.until("the backup to stop", || site.rejection(1).is_some())
            .await?;
        site.kill(1);
        let error = site.start(1, with_seeds(site, 1, &HOSTS)).await.err();
        let error = error.unwrap_or_default();
        ensure(error.contains("joined the cluster"), error)?;
        site.sim.swap_disks(machine(1), newest);
        site.start(1, flags(1)).await?;
        site.check(&NODES).await
    });
}

#[test]
fn copy_of_a_running_node_is_rejected() {
    assert_scenario(async |site| {
        site.build().await?;
        site.copy_disk(3, 6);
        let started = site.start_copy(6, site.flags(6)).await;
        let is_rejected = started.as_ref().is_err_and(|why| why.contains(&name(3)));
        ensure(
            is_rejected,
            format!("the copy's startup ends with {started:?}"),
        )?;
        assert_eq!(site.rejection(3), None);
        site.check(&NODES).await
    });
}

#[test]
fn disk_of_a_vanished_machine_starts_on_another() {
    assert_scenario(async |site| {
        site.build().await?;
        let _never_returns = site.vanish(3);
        site.copy_disk(3, 6);
        site.sim.net().set_name(&name(3), &[ip(6)]);
        site.start(6, site.flags(3)).await?;
        site.check(&NODES).await
    });
}

#[test]
fn followers_reconnect_to_a_leader_whose_machine_vanished() {
    assert_scenario(async |site| {
        site.build().await?;
        // The node is back before it is fenced, so it stays the leader.
        let _never_returns = site.vanish(1);
        site.copy_disk(1, 6);
        site.sim.net().set_name(&name(1), &[ip(6)]);
        site.start(6, site.flags(1)).await?;
        site.check(&NODES).await
    });
}

#[test]
fn requests_reach_a_node_whose_machine_vanished() {
    assert_scenario(async |site| {
        site.build().await?;
        let mut producer = Producer::new().await;
        // The coordinator sends markers to the leaders of both partitions.
        let mut commit_twice = async |number: u32| {
            for number in [2 * number, 2 * number + 1] {
                let committed =
                    rt::timeout(CONVERGENCE_TIMEOUT / 2, producer.transaction(number, true));
                committed.await.ok_or("a transaction does not end")?;
            }
            Ok::<(), String>(())
        };
        commit_twice(0).await?;
        for host in HOSTS {
            let _never_returns = site.vanish(host);
            site.copy_disk(host, host + 3);
            site.sim.net().set_name(&name(host), &[ip(host + 3)]);
            site.start(host + 3, site.flags(host)).await?;
            // Leadership returns to the preferred replicas.
            sleep_ms(12_000).await;
            commit_twice(host as u32).await?;
        }
        site.check(&NODES).await
    });
}

#[test]
fn paused_node_stops_once_its_copy_has_registered() {
    assert_scenario(async |site| {
        site.build().await?;
        let resume = site.vanish(3);
        site.copy_disk(3, 6);
        site.start(6, site.flags(6)).await?;
        resume();
        site.until("the original to stop", || site.rejection(3).is_some())
            .await?;
        site.kill(3);
        assert_eq!(site.rejection(6), None);
        site.check(&NODES).await
    });
}
