"""A member of a consumer group that reads one topic. It needs the generated stubs.

    member = Member(Cluster("127.0.0.1:7171"), "shipping", "orders")
    while running:
        for partition, record in member.poll():
            ship(record)
        member.commit()
    member.leave()

A thread keeps the session, so that heartbeats never wait for the application.
"""

import collections
import contextlib
import itertools
import logging
import queue
import threading
import time
import uuid
from collections.abc import Iterable, Iterator
from typing import Any

import grpc
from cluster import DEADLINE_S, RETRIABLE, Cluster
from tidelog.v1 import (
    admin_pb2,
    admin_pb2_grpc,
    groups_pb2,
    groups_pb2_grpc,
    log_pb2,
    log_pb2_grpc,
)

# UNKNOWN_MEMBER_ID and FENCED_MEMBER_EPOCH
REMOVED = {25, 110}
OFFSET_OUT_OF_RANGE = 1
# The next assignment takes the partitions of such a topic away.
UNKNOWN_TOPIC_ID = 100
UNSTABLE_OFFSET_COMMIT = 88
PASSING = RETRIABLE | REMOVED | {UNKNOWN_TOPIC_ID, UNSTABLE_OFFSET_COMMIT}
# Time after which a broker counts as silent.
PATIENCE_S = 2
PAUSE_S = 0.1
MAX_FETCH_S = 64
LOG = logging.getLogger(__name__)


class Refusal(Exception):
    """An error that no retry cures."""


class Retry(Exception):
    """An error that may pass."""


def check(error: Any) -> None:
    if error.code:
        raise (Retry if error.code in PASSING else Refusal)(error.message)


class Member:
    def __init__(self, cluster: Cluster, group: str, topic: str) -> None:
        self.cluster, self.group, self.topic = cluster, group, topic
        request = admin_pb2.MetadataRequest(topics=[topic])
        brokers = cluster.admin().Metadata(request, timeout=DEADLINE_S).brokers
        self.brokers = itertools.cycle([broker.address for broker in brokers])
        self.member_id = str(uuid.uuid4())
        self.leaders: dict[int, str] = {}
        # Each partition's timeout follows its last fetch, because the link may be narrow.
        self.fetch_s: dict[int, float] = {}
        # Guards the fields below. It is never held during a call.
        self.lock = threading.Lock()
        self.epoch, self.lease_end, self.topic_id = 0, 0.0, b""
        # The next offset of each owned partition.
        self.owned: dict[int, int] = {}
        # The present stream's newest assignment, until it is applied.
        self.assignment: Any = None
        self.requests: queue.Queue[Any] = queue.Queue()
        self.is_leaving = False
        self.refusal: Refusal | None = None
        self.session = threading.Thread(target=self.keep_session, daemon=True)
        self.session.start()

    def poll(self) -> Iterator[tuple[int, Any]]:
        """Yields the next records. Each counts as processed once the loop goes on."""
        self.reconcile()
        owned = self.owned
        if not owned or not self.has_lease():
            time.sleep(PAUSE_S)
            return
        for partition in owned:
            records, next_offset = self.fetch(partition, owned[partition])
            for record in records:
                if not self.has_lease() or owned is not self.owned:
                    return
                yield partition, record
                owned[partition] = record.offset + 1
            owned[partition] = next_offset

    def has_lease(self) -> bool:
        return time.monotonic() < self.lease_end

    def commit(self) -> bool:
        """Commits the processed records. Returns False if that must be tried again."""
        with self.lock:
            offsets, epoch = dict(self.owned), self.epoch
        with contextlib.suppress(grpc.RpcError, Retry):
            if offsets:
                response = self.send_commit(offsets, epoch)
                for part in [response, *response.failures]:
                    if part.error.code != UNKNOWN_TOPIC_ID:
                        check(part.error)
            return True
        return False

    def leave(self) -> None:
        end = time.monotonic() + DEADLINE_S
        while not self.commit() and time.monotonic() < end:
            time.sleep(PAUSE_S)
        with self.lock:
            self.owned, self.is_leaving = {}, True
            self.send(leave=groups_pb2.Leave())
        self.session.join(DEADLINE_S)

    def reconcile(self) -> None:
        """Commits, gives up the partitions that were taken away, and begins new ones."""
        if self.refusal:
            raise self.refusal
        assignment = self.assignment
        if assignment is None or not self.commit():
            return
        with contextlib.suppress(grpc.RpcError, Retry):
            offsets = self.committed(assignment.partitions)
            with self.lock:
                if assignment is not self.assignment:
                    return
                self.assignment, self.owned = None, {}
                for topic in assignment.partitions:
                    self.topic_id = topic.topic_id
                    self.owned = {p: offsets.get(p, 0) for p in topic.partitions}
                revoked = groups_pb2.Revoked(
                    member_epoch=self.epoch,
                    assignment_version=assignment.version,
                    owned=self.owned_partitions(),
                )
                self.send(revoked=revoked)

    def keep_session(self) -> None:
        while not self.is_leaving and not self.refusal:
            try:
                self.serve(self.groups())
            except grpc.RpcError, Retry:
                time.sleep(PAUSE_S)
            except Refusal as refusal:
                self.lease_end, self.refusal = 0.0, refusal

    def serve(self, groups: Any) -> None:
        """Joins or resumes, and serves the stream until it ends or falls silent."""
        # The send times of the requests that await a response.
        unanswered = collections.deque([time.monotonic()])
        with self.lock:
            self.assignment, self.requests = None, queue.Queue()
            join = groups_pb2.Join(
                group_id=self.group,
                member_id=self.member_id,
                member_epoch=self.epoch,
                subscription=groups_pb2.Subscribe(topics=[self.topic]),
                owned=self.owned_partitions(),
                client_id="python",
                uses_lease=True,
            )
            self.send(join=join)
        self.stream = stream = groups.Session(iter(self.requests.get, None))
        ended, interval_s = threading.Event(), PAUSE_S

        def beat() -> None:
            while not ended.wait(interval_s):
                with self.lock:
                    unanswered.append(time.monotonic())
                    self.send(heartbeat=groups_pb2.Heartbeat(member_epoch=self.epoch))
                    if unanswered[-1] - unanswered[0] >= PATIENCE_S:
                        stream.cancel()

        heart = threading.Thread(target=beat, daemon=True)
        heart.start()
        try:
            for event in stream:
                if event.HasField("joined"):
                    interval_s = min(1, event.joined.heartbeat_interval_ms / 1000)
                with self.lock:
                    self.handle(event, unanswered)
        finally:
            ended.set()
            heart.join()
            self.requests.put(None)
            stream.cancel()

    def handle(self, event: Any, unanswered: collections.deque[float]) -> None:
        kind = event.WhichOneof("event")
        if kind in ("joined", "heartbeat"):
            response = getattr(event, kind)
            lease_ms = response.lease_ms if response.HasField("lease_ms") else 3000
            self.lease_end = unanswered.popleft() + 0.9 * lease_ms / 1000
            self.epoch = max(self.epoch, response.member_epoch)
        elif kind == "assignment":
            self.assignment = event.assignment
            self.epoch = max(self.epoch, event.assignment.member_epoch)
        elif kind == "ended":
            if event.ended.code in REMOVED:
                self.owned, self.assignment = {}, None
                self.epoch, self.lease_end = 0, 0.0
            check(event.ended)

    def send(self, **request: Any) -> None:
        self.requests.put(groups_pb2.SessionRequest(**request))

    def owned_partitions(self) -> list[Any]:
        topic = groups_pb2.TopicPartitions(
            topic=self.topic, topic_id=self.topic_id, partitions=sorted(self.owned)
        )
        return [topic] if self.owned else []

    def any_broker(self) -> grpc.Channel:
        return self.cluster.channel(next(self.brokers))

    def groups(self) -> Any:
        """Asks the next broker for the coordinator, and returns its Groups service."""
        request = groups_pb2.FindCoordinatorRequest(group_ids=[self.group])
        stub = groups_pb2_grpc.GroupsStub(self.any_broker())
        found = stub.FindCoordinator(request, timeout=PATIENCE_S).coordinators[0]
        check(found.error)
        self.coordinator = groups_pb2_grpc.GroupsStub(
            self.cluster.channel(found.coordinator.address)
        )
        return self.coordinator

    def send_commit(self, offsets: dict[int, int], epoch: int) -> Any:
        request = groups_pb2.CommitRequest(
            group_id=self.group, member_id=self.member_id, member_epoch=epoch
        )
        for partition, offset in offsets.items():
            request.offsets.add(
                topic=self.topic,
                topic_id=self.topic_id,
                partition=partition,
                offset=offset,
            )
        return self.coordinator.Commit(request, timeout=PATIENCE_S)

    def committed(self, partitions: Iterable[Any] = ()) -> dict[int, int]:
        request = groups_pb2.OffsetsRequest(
            group_id=self.group, partitions=partitions, stable=bool(partitions)
        )
        response = self.coordinator.Offsets(request, timeout=PATIENCE_S)
        check(response.error)
        return {
            one.partition: one.offset
            for one in response.offsets
            if one.topic == self.topic
        }

    def fetch(self, partition: int, offset: int) -> tuple[list[Any], int]:
        """Returns records, and the offset at which to go on after them."""
        request = log_pb2.FetchRequest(max_wait_ms=100, min_bytes=1, plain_records=True)
        request.partitions.add(
            topic=self.topic,
            topic_id=self.topic_id,
            partition=partition,
            fetch_offset=offset,
        )
        began, timeout = time.monotonic(), self.fetch_s.get(partition, PATIENCE_S)
        try:
            log = log_pb2_grpc.LogStub(self.cluster.channel(self.leader(partition)))
            for one in log.Fetch(request, timeout=timeout).partitions:
                if one.error.code == OFFSET_OUT_OF_RANGE:
                    return [], self.log_start(log, partition)
                check(one.error)
                return list(one.records), max(offset, one.next_offset)
        except (grpc.RpcError, Retry) as error:
            LOG.warning("cannot fetch %s-%d: %s", self.topic, partition, error)
            self.leaders.pop(partition, None)
            time.sleep(PAUSE_S)
        finally:
            took = time.monotonic() - began
            self.fetch_s[partition] = min(PATIENCE_S + 2 * took, MAX_FETCH_S)
        return [], offset

    def log_start(self, log: Any, partition: int) -> int:
        request = log_pb2.ListOffsetsRequest()
        request.partitions.add(
            topic=self.topic, topic_id=self.topic_id, partition=partition, earliest=True
        )
        found = log.ListOffsets(request, timeout=PATIENCE_S).partitions[0]
        check(found.error)
        LOG.warning("%s-%d starts at %d", self.topic, partition, found.offset)
        return int(found.offset)

    def leader(self, partition: int) -> str:
        if partition not in self.leaders:
            request = admin_pb2.MetadataRequest(topics=[self.topic])
            admin = admin_pb2_grpc.AdminStub(self.any_broker())
            metadata = admin.Metadata(request, timeout=PATIENCE_S)
            addresses = {one.broker_id: one.address for one in metadata.brokers}
            for index, one in enumerate(metadata.topics[0].partitions):
                if one.leader in addresses:
                    self.leaders[index] = addresses[one.leader]
        if partition not in self.leaders:
            raise Retry(f"partition {partition} has no leader")
        return self.leaders[partition]
