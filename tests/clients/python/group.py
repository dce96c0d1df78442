"""Members of a consumer group, with nothing but grpcio and the .proto files.

    pip install -r requirements.txt
    python group.py PROTO_DIR HOST:PORT

The member itself is in member.py.
"""

import time

from cluster import DEADLINE_S, Cluster, arguments, generate, until_accepted

UNKNOWN_MEMBER_ID = 25
NON_EMPTY_GROUP = 68
PARTITIONS = 4
RECORDS = 50


def until(condition, *members) -> None:
    """Lets the members follow their assignments until the condition holds."""
    end = time.monotonic() + DEADLINE_S
    while not condition():
        assert time.monotonic() < end, [member.owned for member in members]
        for member in members:
            member.reconcile()
        time.sleep(0.05)


def consume(member, read: list, end: int) -> None:
    """Reads each of the member's partitions to this end."""

    def is_done():
        read.extend((partition, record.offset) for partition, record in member.poll())
        return set(member.owned.values()) == {end}

    until(is_done)


def unreachable():
    from member import Retry

    raise Retry("the link is cut")


def produce(cluster: Cluster, topic: str) -> None:
    from tidelog.v1 import common_pb2, log_pb2

    for partition in range(PARTITIONS):
        records = [common_pb2.Record(value=b"%d" % i) for i in range(RECORDS // 2)]
        plain = log_pb2.PlainRecords(records=records)
        request = log_pb2.ProduceRequest(
            partitions=[log_pb2.PartitionProduce(topic=topic, partition=partition, records=plain)]
        )

        def send():
            log = cluster.leader_log(topic, partition)
            return log.Produce(request, timeout=DEADLINE_S).partitions[0] if log else None

        until_accepted(send)


def remove(member, group: str) -> None:
    """Deletes the group, which has members until the last Leave is heard."""
    from tidelog.v1 import groups_pb2

    def delete():
        answer = member.groups().Delete(groups_pb2.DeleteGroupRequest(group_id=group), timeout=DEADLINE_S)
        return answer if answer.error.code != NON_EMPTY_GROUP else None

    until_accepted(delete)


def main() -> None:
    words = arguments(__doc__)
    generate(words.proto_dir)
    from member import Member
    from tidelog.v1 import admin_pb2

    cluster = Cluster(words.bootstrap)
    topic = f"python-group-{time.time_ns()}"
    group = f"readers-of-{topic}"
    create = admin_pb2.CreateTopicRequest(name=topic, partitions=PARTITIONS)
    assert cluster.admin().CreateTopic(create, timeout=DEADLINE_S).error.code == 0
    produce(cluster, topic)

    read = []
    first = Member(cluster, group, topic)
    consume(first, read, RECORDS // 2)

    second = Member(cluster, group, topic)
    until(lambda: len(first.owned) == len(second.owned) == PARTITIONS // 2, first, second)
    assert not set(first.owned) & set(second.owned), "a partition with two owners"

    epoch, stream = first.epoch, first.stream
    stream.cancel()
    until(lambda: first.stream is not stream and first.assignment is not None)
    assert first.epoch == epoch, "a resumed stream is no rebalance"

    produce(cluster, topic)
    first.groups = unreachable
    first.stream.cancel()
    until(lambda: len(second.owned) == PARTITIONS, second)
    assert first.owned and not list(first.poll()), "a member reads beside its successor"
    del first.groups
    until(lambda: len(first.owned) == len(second.owned) == PARTITIONS // 2, first, second)

    consume(first, read, RECORDS)
    first.leave()
    until(lambda: len(second.owned) == PARTITIONS, second)
    consume(second, read, RECORDS)
    until(second.commit)

    expected = [(partition, offset) for partition in range(PARTITIONS) for offset in range(RECORDS)]
    assert sorted(read) == expected, "every record once: whatever was read was committed before it moved"
    assert second.committed() == {partition: RECORDS for partition in range(PARTITIONS)}

    late = first.send_commit({0: 1}, first.epoch)
    assert late.error.code == UNKNOWN_MEMBER_ID, late
    second.leave()
    remove(second, group)
    assert cluster.admin().DeleteTopic(admin_pb2.DeleteTopicRequest(name=topic), timeout=DEADLINE_S).error.code == 0
    print(f"{len(read)} records read by a group of two, each once")


if __name__ == "__main__":
    main()
