package consensus

import (
	"encoding/binary"
	"slices"
	"sort"

	pb "go.etcd.io/raft/v3/raftpb"
)

// Raft assumes that two entries with the same index and term are the same entry (the Log Matching
// property; thesis, section 3.5). That is false after disks were rolled back, because a term can
// then be used twice. Each leader therefore puts a random ID into its first entry, and every member
// remembers these IDs even after the entries have left the log. PostgreSQL's timelines and Kafka's
// leader epochs serve the same purpose.

// epoch is the run of log entries that one leader appended.
type epoch struct {
	term  uint64
	first uint64 // index of the first entry
	id    uint64 // random; 0 if the leader ran a release that assigns no epoch IDs
}

// epochIDSize is the size in bytes of an epoch's ID, which is the only data in the epoch's first
// entry. Such an entry decodes as a proposal without changes.
const epochIDSize = 8

// epochStartedBy returns the epoch whose first entry is e, or false if e does not begin an epoch.
func epochStartedBy(e *pb.Entry, previousTerm uint64) (epoch, bool) {
	// An entry begins an epoch if its term differs from the previous entry's term. The group's very
	// first entry (at bootstrapIndex+1) has no previous entry, and always begins an epoch.
	if e.GetTerm() == previousTerm && e.GetIndex() != bootstrapIndex+1 {
		return epoch{}, false
	}
	started := epoch{term: e.GetTerm(), first: e.GetIndex()}
	if e.GetType() == pb.EntryNormal && len(e.GetData()) == epochIDSize {
		started.id = binary.LittleEndian.Uint64(e.GetData())
	}
	return started, true
}

// history lists the most recent epochs of a log, oldest first and without gaps. Nothing is known
// about the entries before the first epoch.
type history []epoch

// maxEpochs is the maximum number of epochs in a history. An encoded epoch takes about 15 bytes.
const maxEpochs = 1024

// add returns the history with e appended. If the history is full, the oldest epoch is dropped.
func (h history) add(e epoch) history {
	return append(slices.Clip(h[max(0, len(h)+1-maxEpochs):]), e)
}

// upTo returns the epochs that begin at or before an index.
func (h history) upTo(index uint64) history {
	return h[:sort.Search(len(h), func(i int) bool { return h[i].first > index })]
}

// last returns the newest epoch, or the zero epoch if the history is empty.
func (h history) last() epoch {
	if len(h) == 0 {
		return epoch{}
	}
	return h[len(h)-1]
}

// at returns the epoch of the entry with the given index, or the zero epoch if it is unknown.
func (h history) at(index uint64) epoch { return h.upTo(index).last() }

// differs reports whether both epochs are known and are not the same.
func (e epoch) differs(other epoch) bool { return e != other && e != epoch{} && other != epoch{} }

// reusesTerm reports whether two histories have different epochs with the same term.
func (h history) reusesTerm(other history) bool {
	for len(h) > 0 && len(other) > 0 {
		switch {
		case h[0].term < other[0].term:
			h = h[1:]
		case h[0].term > other[0].term:
			other = other[1:]
		case h[0] != other[0]:
			return true
		default:
			h, other = h[1:], other[1:]
		}
	}
	return false
}

func (h history) appendTo(b []byte) []byte {
	b = appendNumbers(b, uint64(len(h)))
	for _, e := range h {
		b = appendNumbers(b, e.term, e.first, e.id)
	}
	return b
}

// parseHistory parses the output of appendTo, and ignores any bytes after it.
func parseHistory(b []byte) (h history, err error) {
	var n uint64
	if b, err = parseNumbers(b, &n); err != nil || n > maxEpochs {
		return nil, errMalformed
	}
	for range n {
		var e epoch
		if b, err = parseNumbers(b, &e.term, &e.first, &e.id); err != nil || e.first <= h.last().first {
			return nil, errMalformed
		}
		h = append(h, e)
	}
	return h, nil
}

// appendNumbers appends unsigned varints.
func appendNumbers(b []byte, numbers ...uint64) []byte {
	for _, n := range numbers {
		b = binary.AppendUvarint(b, n)
	}
	return b
}

// parseNumbers parses unsigned varints, and returns the bytes after them.
func parseNumbers(b []byte, numbers ...*uint64) ([]byte, error) {
	for _, n := range numbers {
		var size int
		*n, size = binary.Uvarint(b)
		if size <= 0 {
			return nil, errMalformed
		}
		b = b[size:]
	}
	return b, nil
}

// horizon identifies the newest log entry whose changes may have reached a member's records through
// a snapshot. While the horizon is ahead of the applied index, the records depend on entries that
// the member has not applied, and that its log may not even contain yet.
type horizon struct {
	index uint64
	epoch epoch // the epoch of the entry at that index; zero if unknown
}

// saveHistory stores l.horizon and the epochs up to the checkpoint in one record. Later epochs can
// be rebuilt from the log.
//
// Call saveHistory before storing a new checkpoint. It stamps the record with the checkpoint's
// index, and loadHistory rejects a record whose stamp is below the stored checkpoint.
func (l *log) saveHistory() error {
	stamp, h := l.state.applied.index, l.horizon
	b := appendNumbers(nil, stamp, h.index, h.epoch.term, h.epoch.first, h.epoch.id)
	if err := l.records.Apply(historyKey, Record{Index: 1, Data: l.history.upTo(stamp).appendTo(b)}, false); err != nil {
		return err
	}
	l.historyStamp = stamp
	return nil
}

// loadHistory reads the record that saveHistory has written. It returns false if the record is
// missing, damaged, or older than the checkpoint. An older record means that an older release,
// which does not store epochs, has run in the meantime.
func (l *log) loadHistory() bool {
	r, err := l.records.Get(historyKey)
	if err != nil {
		return false
	}
	var stamp uint64
	var h horizon
	b, err := parseNumbers(r.Data, &stamp, &h.index, &h.epoch.term, &h.epoch.first, &h.epoch.id)
	if err != nil || stamp < l.state.applied.index {
		return false
	}
	epochs, err := parseHistory(b)
	if err != nil {
		return false
	}
	l.history = epochs.upTo(l.state.applied.index)
	l.historyStamp = stamp
	l.horizon = h
	return true
}
