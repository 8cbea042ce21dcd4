package webhook

import (
	"bufio"
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"slices"
	"time"
)

// maxRecord limits the size of a record. A larger event waits only in memory.
const maxRecord = 1 << 20

// record is a line of the journal:
//
//	CHECKSUM TAB JSON TAB BODY
//
// It has a line break on both sides, and names its webhook, so that damage spares other records.
// Reading a record twice changes nothing.
type record struct {
	// At shows that the registry was running. A record may have nothing else.
	At      time.Time `json:"at"`
	Webhook owner     `json:"webhook,omitzero"`

	Added uint64  `json:"added,omitempty"` // the number of a new event
	Event summary `json:"event,omitzero"`
	body  []byte

	Removed uint64 `json:"removed,omitempty"` // the number of an event that was sent or lost
	// AndOlder makes up for the damaged removals of the webhook's older events.
	AndOlder bool `json:"and_older,omitempty"`

	Opened uint64 `json:"opened,omitempty"` // the number of a new intent
	Intent intent `json:"intent,omitzero"`
	Closed uint64 `json:"closed,omitempty"` // the number of an intent that has ended

	Lost int        `json:"lost,omitempty"` // the total of a team's webhook
	Loss recentLoss `json:"loss,omitzero"`
}

func (q *queue) recordOf(e *queuedEvent) record {
	return record{Webhook: q.owner, Added: e.number, Event: e.summary, body: e.body}
}

func checksum(text []byte) []byte { return fmt.Appendf(nil, "%08x", crc32.ChecksumIEEE(text)) }

func (r record) encode(at time.Time) []byte {
	r.At = at.UTC()
	head, _ := json.Marshal(r) // It cannot fail for this type.
	line := slices.Concat([]byte("\nCHECKSUM\t"), head, []byte("\t"), r.body, []byte("\n"))
	copy(line[1:], checksum(line[len("\nCHECKSUM\t"):len(line)-1]))
	return line
}

func decodeRecord(line []byte) (r record, isIntact bool) {
	sum, text, _ := bytes.Cut(line, []byte("\t"))
	head, body, _ := bytes.Cut(text, []byte("\t"))
	if !bytes.Equal(sum, checksum(text)) || json.Unmarshal(head, &r) != nil {
		return record{}, false
	}
	r.body = bytes.Clone(body)
	return r, true
}

// readRecords calls apply with each intact record and its size, and counts the other lines.
func readRecords(file io.Reader, apply func(r record, size int)) (damaged int) {
	lines := bufio.NewReaderSize(file, maxRecord)
	for {
		line, err := lines.ReadSlice('\n')
		line = bytes.TrimSuffix(line, []byte("\n"))
		if r, isIntact := decodeRecord(line); isIntact {
			apply(r, len(line)+len("\n\n"))
		} else if len(line) > 0 {
			damaged++
		}
		if err != nil && !errors.Is(err, bufio.ErrBufferFull) {
			return damaged
		}
	}
}
