// Package vectors reads packets captured between real Elliptics clients and servers, for this
// repository's golden tests. Only tests import it.
//
// The captures are in wire/testdata/vectors, one file per operation. Headers and payloads are
// exactly as they were sent, including the paths and addresses of the captured servers.
package vectors

import (
	"encoding/hex"
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
)

// Packet is one captured packet.
type Packet struct {
	Op        string // command name
	Note      string // what the packet demonstrates
	Direction string // Request, Reply or Notify
	Node      string // address of the server
	Conn      int    // number of the connection within the capture
	Bytes     []byte // header and payload
	Header    wire.Header
}

// These are the directions of a packet: a request from a client, a reply from a server, and a
// notification that a server sends on its own initiative.
const (
	Request = "request"
	Reply   = "reply"
	Notify  = "notify"
)

// Payload returns the bytes after the header.
func (p *Packet) Payload() []byte { return p.Bytes[wire.HeaderSize:] }

// idsFile is the only file in the directory of captures that is not a capture. It has a different
// format; see LoadIDs.
const idsFile = "ids"

// Names lists all captures in dir, which is the path of wire/testdata/vectors.
func Names(t testing.TB, dir string) []string {
	t.Helper()
	files, err := filepath.Glob(filepath.Join(dir, "*.json"))
	require.NoError(t, err)
	var names []string
	for _, f := range files {
		if name := strings.TrimSuffix(filepath.Base(f), ".json"); name != idsFile {
			names = append(names, name)
		}
	}
	require.NotEmpty(t, names, "no captures in %s", dir)
	return names
}

// Load reads the packets of a capture, in their original order.
func Load(t testing.TB, dir, name string) []Packet {
	t.Helper()
	b, err := os.ReadFile(filepath.Join(dir, name+".json"))
	require.NoError(t, err)
	var raw []struct {
		Op, Note, Direction, Node, Hex string
		Conn                           int
	}
	require.NoError(t, json.Unmarshal(b, &raw), name)
	packets := make([]Packet, len(raw))
	for i, r := range raw {
		p := Packet{Op: r.Op, Note: r.Note, Direction: r.Direction, Node: r.Node, Conn: r.Conn}
		p.Bytes, err = hex.DecodeString(r.Hex)
		require.NoError(t, err, name)
		require.NoError(t, p.Header.Decode(p.Bytes), name)
		require.EqualValues(t, len(p.Payload()), p.Header.Size, name)
		packets[i] = p
	}
	return packets
}

// IDs contains the expected secondary-index IDs for one key: ObjectTable and ObjectShard if the key
// names an object, and IndexShards if it names a tag. The documentation of package elliptics
// defines these terms.
type IDs struct {
	Namespace   string
	Key         string
	ID          wire.ID
	ObjectTable wire.ID
	ObjectShard map[uint32]uint32    // the object's shard number, keyed by the number of shards per tag
	IndexShards map[uint32][]wire.ID // the IDs of the tag's shards, keyed by the number of shards per tag
}

// LoadIDs reads the test data of derived ids.
func LoadIDs(t testing.TB, dir string) []IDs {
	t.Helper()
	b, err := os.ReadFile(filepath.Join(dir, idsFile+".json"))
	require.NoError(t, err)
	var raw struct {
		IDs []struct {
			Namespace   string              `json:"namespace"`
			Key         string              `json:"key"`
			ID          string              `json:"id"`
			ObjectTable string              `json:"object_table"`
			ObjectShard map[uint32]uint32   `json:"object_shard"`
			IndexShards map[uint32][]string `json:"index_shards"`
		} `json:"ids"`
	}
	require.NoError(t, json.Unmarshal(b, &raw))
	parse := func(s string) wire.ID {
		id, err := wire.ParseID(s)
		require.NoError(t, err)
		return id
	}
	all := make([]IDs, len(raw.IDs))
	for i, r := range raw.IDs {
		all[i] = IDs{Namespace: r.Namespace, Key: r.Key, ID: parse(r.ID), ObjectTable: parse(r.ObjectTable),
			ObjectShard: r.ObjectShard, IndexShards: make(map[uint32][]wire.ID)}
		for n, ids := range r.IndexShards {
			for _, id := range ids {
				all[i].IndexShards[n] = append(all[i].IndexShards[n], parse(id))
			}
		}
	}
	return all
}

// The columns of the table in the README of the captures.
const (
	ClientColumn = 2
	NodeColumn   = 3
)

// CheckDocument requires that a column of the README in dir lists exactly the given exceptions,
// which map the names of captures to reasons.
func CheckDocument(t testing.TB, dir string, column int, exceptions map[string]string) {
	t.Helper()
	b, err := os.ReadFile(filepath.Join(dir, "README.md"))
	require.NoError(t, err)
	told := make(map[string]string)
	for line := range strings.Lines(string(b)) {
		if cells := strings.Split(line, "|"); len(cells) == 5 {
			told[strings.Trim(cells[1], " `")] = strings.TrimSpace(cells[column])
		}
	}
	for _, name := range Names(t, dir) {
		want := ""
		if reason := exceptions[name]; reason != "" {
			want = "no: " + reason
		}
		require.Equal(t, want, strings.TrimPrefix(told[name], "yes"), name)
	}
}
