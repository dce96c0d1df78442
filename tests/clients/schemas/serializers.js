// Writes or reads one record of each kind with Confluent's serializers.

import { readFileSync } from 'node:fs';
import { create, createFileRegistry, createMutableRegistry, fromJson, toJson } from '@bufbuild/protobuf';
import { FileDescriptorSetSchema } from '@bufbuild/protobuf/wkt';
import * as sr from '@confluentinc/schemaregistry';

const [urls, schemas, prefix, records] = process.argv.slice(2);
const client = new sr.SchemaRegistryClient({ baseURLs: urls.split(',') });
const { VALUE } = sr.SerdeType;

// The descriptor of order.proto, as protoc makes it.
const field = (name, number, type) => ({
  name,
  jsonName: name,
  number,
  type: `TYPE_${type}`,
  label: 'LABEL_OPTIONAL',
});
const list = (name, number, message) => ({
  ...field(name, number, 'MESSAGE'),
  label: 'LABEL_REPEATED',
  typeName: `.shop.Order.${message}`,
});
const entry = {
  name: 'LabelsEntry',
  field: [field('key', 1, 'STRING'), field('value', 2, 'STRING')],
  options: { mapEntry: true },
};
const orderType = {
  name: 'Order',
  field: [
    field('id', 1, 'INT32'),
    field('customer', 2, 'STRING'),
    list('labels', 3, 'LabelsEntry'),
    list('lines', 4, 'Line'),
  ],
  nestedType: [entry, { name: 'Line', field: [field('sku', 1, 'STRING')] }],
};
const file = { name: 'order.proto', package: 'shop', syntax: 'proto3', messageType: [orderType] };
const types = createFileRegistry(fromJson(FileDescriptorSetSchema, { file: [file] }));
const messages = { protobuf: types.getMessage('shop.Order'), line: types.getMessage('shop.Order.Line') };

const write = async (kind) => {
  const topic = `${prefix}-${kind}`;
  const value = kind === 'line' ? { sku: 'theirs' } : { id: 7, customer: 'theirs' };
  if (kind in messages) {
    const settings = { autoRegisterSchemas: true, registry: createMutableRegistry(types) };
    return new sr.ProtobufSerializer(client, VALUE, settings).serialize(topic, create(messages[kind], value));
  }
  const schema = readFileSync(`${schemas}/order.${kind === 'avro' ? 'avsc' : 'json'}`, 'utf8');
  await client.register(`${topic}-value`, { schemaType: kind.toUpperCase(), schema });
  const Serializer = kind === 'avro' ? sr.AvroSerializer : sr.JsonSerializer;
  return new Serializer(client, VALUE, { useLatestVersion: true }).serialize(topic, value);
};

const read = async (kind, bytes) => {
  const Deserializer =
    { avro: sr.AvroDeserializer, json: sr.JsonDeserializer }[kind] ?? sr.ProtobufDeserializer;
  const value = await new Deserializer(client, VALUE, {}).deserialize(`${prefix}-${kind}`, bytes);
  return kind in messages ? toJson(messages[kind], value) : value;
};

const result = {};
for (const kind of ['avro', 'protobuf', 'json', 'line']) {
  result[kind] = records
    ? await read(kind, Buffer.from(JSON.parse(records)[kind], 'hex'))
    : (await write(kind)).toString('base64');
}
console.log(JSON.stringify(result));
