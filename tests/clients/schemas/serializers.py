"""Writes or reads one record of each kind with Confluent's serializers."""

import base64
import importlib
import json
import os
import sys
import tempfile
from pathlib import Path

from confluent_kafka.schema_registry import SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONDeserializer, JSONSerializer
from confluent_kafka.schema_registry.protobuf import (
    ProtobufDeserializer,
    ProtobufSerializer,
)
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf.json_format import MessageToDict
from grpc_tools import protoc

urls, schemas, prefix, *records = sys.argv[1:]
with tempfile.TemporaryDirectory() as folder:
    assert (
        protoc.main(["protoc", f"-I{schemas}", f"--python_out={folder}", "order.proto"])
        == 0
    )
    sys.path.append(folder)
    Order = importlib.import_module("order_pb2").Order

trust = (
    {"ssl.ca.location": os.environ["SSL_CERT_FILE"]}
    if "SSL_CERT_FILE" in os.environ
    else {}
)
registry = SchemaRegistryClient({"url": urls, **trust})


def context(kind):
    return SerializationContext(f"{prefix}-{kind}", MessageField.VALUE)


def write():
    order = {"id": 7, "customer": "theirs"}
    writers = {
        "avro": (
            AvroSerializer(registry, Path(schemas, "order.avsc").read_text()),
            order,
        ),
        "json": (
            JSONSerializer(Path(schemas, "order.json").read_text(), registry),
            order,
        ),
        "protobuf": (ProtobufSerializer(Order, registry), Order(**order)),
        "line": (ProtobufSerializer(Order.Line, registry), Order.Line(sku="theirs")),
    }
    written = {
        kind: serialize(value, context(kind))
        for kind, (serialize, value) in writers.items()
    }
    # The deserializers now use the schemas that the registrations returned.
    read({kind: value.hex() for kind, value in written.items()})
    return {kind: base64.b64encode(value).decode() for kind, value in written.items()}


def read(given):
    readers = {
        "avro": AvroDeserializer(registry),
        "json": JSONDeserializer(None, schema_registry_client=registry),
        "protobuf": ProtobufDeserializer(Order, schema_registry_client=registry),
        "line": ProtobufDeserializer(Order.Line, schema_registry_client=registry),
    }
    values = {
        kind: readers[kind](bytes.fromhex(text), context(kind))
        for kind, text in given.items()
    }
    return {
        kind: one if isinstance(one, dict) else MessageToDict(one)
        for kind, one in values.items()
    }


print(json.dumps(read(json.loads(records[0])) if records else write()))
