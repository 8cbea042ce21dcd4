package backend

import (
	"slices"
	"strings"

	"github.com/elliptics-registry/elliptics-registry/elliptics/node"
	"github.com/elliptics-registry/elliptics-registry/internal/backend/cluster/consensus"
	"github.com/elliptics-registry/elliptics-registry/internal/engine"
	"github.com/elliptics-registry/elliptics-registry/internal/engine/nodelink"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// OpenNode is like node.OpenDir, for a node that stores a registry. Its defragmentation skips the
// files whose only garbage is a little of the registry's bookkeeping.
func OpenNode(dir string, groups []uint32, cfg node.Config) (*node.Node, error) {
	n, err := node.OpenDir(dir, groups, cfg)
	if err == nil {
		nodelink.Of(n).SetClassifier(classifier{})
	}
	return n, err
}

// classifier implements engine.Classifier. Names, digests, and times are bookkeeping.
type classifier struct{}

// bookkeepingKinds lists the kinds of records that are often overwritten, and whose value is
// bookkeeping. A kind that is missing here only causes needless compactions.
var bookkeepingKinds = []string{"tag", "ballot", "review", "lastrun", "disk", "space", "clock", "cluster", "bucket", "follower", "issuer"}

// toolStatePrefix precedes the kind in the names of some records, such as those of the backup.
const toolStatePrefix = "memory:"

func (classifier) IsBookkeeping(flags uint64) bool {
	return format.IsLog(flags) || flags == format.FlagsCursor || flags == format.FlagsBallot || flags == format.FlagsRoutes
}

func (c classifier) Content(key engine.Key, flags uint64, data []byte) (pieces [][]byte) {
	if !consensus.IsReserved((*consensus.Key)(&key)) {
		return recordContent(flags, data)
	}
	changes, err := consensus.LoggedChanges(consensus.Key(key), data)
	if err != nil {
		return [][]byte{data}
	}
	for _, change := range changes {
		if len(change.Data) > 0 && !c.IsBookkeeping(change.Flags) {
			pieces = append(pieces, recordContent(change.Flags, change.Data)...)
		}
	}
	return pieces
}

func recordContent(flags uint64, data []byte) [][]byte {
	if flags != format.FlagsUnlisted {
		return [][]byte{data}
	}
	rec, err := format.DecodeRecord("", data)
	if err != nil {
		return [][]byte{data}
	}
	switch kind := format.KeyKind(strings.TrimPrefix(rec.Name, toolStatePrefix)); {
	case kind == "manifest" && !rec.Content.Empty():
		return [][]byte{data} // its attributes repeat annotations from its chunks
	case len(rec.Inline) == 0 || slices.Contains(bookkeepingKinds, kind):
		return nil
	}
	return [][]byte{rec.Inline}
}
