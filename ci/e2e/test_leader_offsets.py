"""The leader's offsets and epochs that promotions and resets rely on."""

import pytest
from kafka.protocol.consumer import ListOffsetsRequest
from kafka.protocol.producer import ProduceRequest
from managed_cluster import ManagedCluster
from rest import Rest
from routing import RoutingSpeaker
from speaker import Speaker, batch
from support import Site
from tracked_partition import TrackedPartition, create_topic

CONSUMER_ID, DEBUGGING_ID = -1, -2
LATEST = -1


def test_console_and_command_reset_to_the_same_epoch(binary, request):
    with Site(request.node.name, binary, 1, 1) as site:
        site.start_all()
        site.create("orders")
        site.produce("orders", [{"value": "v"}] * 3)
        site.run_command("group", "reset-offsets", "billing", "--topic", "orders", "--to-offset", 1, "--execute")
        api = Rest(site.nodes[0])
        with RoutingSpeaker(site.servers) as speaker:
            _, epoch, _ = speaker.offsets("billing")["orders", 0]
            assert epoch >= 0
            undo = api.change("PUT", "/groups/billing/offsets", api.get("/groups/billing/reset-preview", to=2))["undo"]
            assert speaker.offsets("billing")["orders", 0] == (2, epoch, "")
            api.change("PUT", "/groups/billing/offsets", undo)
            assert speaker.offsets("billing")["orders", 0] == (1, epoch, "")


@pytest.mark.slow
def test_debugging_replica_id_lists_the_log_end_beyond_the_high_watermark(binary, request):
    with ManagedCluster(request.node.name, binary, 3, 1, {}) as cluster:
        cluster.launch()
        cluster.wait_for_full_isr()
        # Below min.insync.replicas, the high watermark stands still.
        create_topic(cluster, "orders", [[1, 2]], {"min.insync.replicas": "2"})
        partition, (leader, follower, _) = TrackedPartition(cluster, "orders"), cluster.nodes
        partition.produce(1)
        follower.shut_down()
        partition.wait_for_isr(leader.node_id)
        with Speaker(leader.address) as speaker:
            data = [("orders", [(0, batch([(0, None, b"unreplicated", [])]))])]
            response = speaker.ask(ProduceRequest(transactional_id=None, acks=1, timeout_ms=30_000, topic_data=data), 8)
            assert response.responses[0].partition_responses[0].error_code == 0

            def latest(replica_id):
                listing = ListOffsetsRequest(replica_id=replica_id, isolation_level=0, topics=[("orders", [(0, -1, LATEST)])])
                found = speaker.ask(listing, 5).topics[0].partitions[0]
                return found.error_code, found.offset

            assert (latest(CONSUMER_ID), latest(DEBUGGING_ID)) == ((0, 10), (0, 11))
