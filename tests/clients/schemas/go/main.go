// Writes or reads one record of each kind with franz-go's registry client.
package main

import (
	"context"
	"encoding/hex"
	"encoding/json"
	"log"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/hamba/avro/v2"
	"github.com/twmb/franz-go/pkg/sr"
	"google.golang.org/protobuf/encoding/protowire"
)

type value struct {
	ID       int    `avro:"id" json:"id,omitempty"`
	Customer string `avro:"customer" json:"customer,omitempty"`
	SKU      string `avro:"-" json:"sku,omitempty"`
}

type kind struct {
	file    string
	format  sr.SchemaType
	indexes []int
}

// The map before Order.Line has no message in the text, so it has no index.
var kinds = map[string]kind{
	"avro":     {"order.avsc", sr.TypeAvro, nil},
	"json":     {"order.json", sr.TypeJSON, nil},
	"protobuf": {"order.proto", sr.TypeProtobuf, []int{0}},
	"line":     {"order.proto", sr.TypeProtobuf, []int{0, 0}},
}

var header sr.ConfluentHeader

func must[T any](result T, err error) T {
	check(err)
	return result
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func write(client *sr.Client, subject, name, text string) []byte {
	schema := sr.Schema{Schema: text, Type: kinds[name].format}
	id := must(client.CreateSchema(context.Background(), subject, schema)).ID
	out := must(header.AppendEncode(nil, id, kinds[name].indexes))
	order := value{ID: 7, Customer: "theirs"}
	switch name {
	case "avro":
		return append(out, must(avro.Marshal(must(avro.Parse(text)), order))...)
	case "json":
		return append(out, must(json.Marshal(order))...)
	case "line":
		return protowire.AppendString(protowire.AppendTag(out, 1, protowire.BytesType), "theirs")
	}
	out = protowire.AppendVarint(protowire.AppendTag(out, 1, protowire.VarintType), 7)
	return protowire.AppendString(protowire.AppendTag(out, 2, protowire.BytesType), order.Customer)
}

func read(client *sr.Client, name string, record []byte) (found value) {
	id, payload, err := header.DecodeID(record)
	check(err)
	schema := must(client.SchemaByID(context.Background(), id))
	switch schema.Type {
	case sr.TypeAvro:
		check(avro.Unmarshal(must(avro.Parse(schema.Schema)), payload, &found))
		return found
	case sr.TypeJSON:
		check(json.Unmarshal(payload, &found))
		return found
	}
	indexes, payload, err := header.DecodeIndex(payload, 2)
	if err != nil || !slices.Equal(indexes, kinds[name].indexes) {
		log.Fatal(name, " has the message indexes ", indexes, err)
	}
	for len(payload) > 0 {
		number, wire, tag := protowire.ConsumeTag(payload)
		_, _, length := protowire.ConsumeField(payload)
		if wire == protowire.VarintType {
			id, _ := protowire.ConsumeVarint(payload[tag:])
			found.ID = int(id)
		} else if text, _ := protowire.ConsumeString(payload[tag:]); number == 1 {
			found.SKU = text
		} else {
			found.Customer = text
		}
		payload = payload[length:]
	}
	return found
}

func main() {
	client := must(sr.NewClient(sr.URLs(strings.Split(os.Args[1], ",")...)))
	result, given := map[string]any{}, map[string]string{}
	if len(os.Args) > 4 {
		check(json.Unmarshal([]byte(os.Args[4]), &given))
	}
	for name, kind := range kinds {
		if record, isGiven := given[name]; isGiven {
			result[name] = read(client, name, must(hex.DecodeString(record)))
		} else {
			text := must(os.ReadFile(filepath.Join(os.Args[2], kind.file)))
			result[name] = write(client, os.Args[3]+"-"+name+"-value", name, string(text))
		}
	}
	check(json.NewEncoder(os.Stdout).Encode(result))
}
