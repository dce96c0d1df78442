"""Accepts ten records of the queue `payment`, with nothing but grpcio and the .proto files, and prints their values."""

import cluster

QUEUE = "payment"
RECORDS = 10


def main():
    words = cluster.arguments(__doc__)
    cluster.generate(words.proto_dir)
    from tidelog.v1 import queues_pb2, queues_pb2_grpc

    # Any broker serves a queue, so a worker needs one address.
    queues = queues_pb2_grpc.QueuesStub(cluster.connect(words.bootstrap))
    left = RECORDS
    while left > 0:
        poll = queues_pb2.ReceiveRequest(queue=QUEUE, max_messages=left, wait_ms=5000)
        received = queues.Receive(poll, timeout=cluster.DEADLINE_S)
        if received.HasField("error") and received.error.code not in cluster.RETRIABLE:
            raise SystemExit(received.error.message)
        for message in received.messages:
            accept = queues_pb2.Acknowledgement(
                receipt=message.receipt, outcome=queues_pb2.OUTCOME_ACCEPT
            )
            request = queues_pb2.AcknowledgeRequest(acknowledgements=[accept])
            answer = queues.Acknowledge(request, timeout=cluster.DEADLINE_S)
            if answer.HasField("error") or answer.failures:
                raise SystemExit(str(answer))
            print(message.record.value.decode())
            left -= 1


if __name__ == "__main__":
    main()
