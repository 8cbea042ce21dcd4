package db

import (
	"cmp"
	"context"
	"encoding/binary"
	"hash/fnv"
	"strconv"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/timescale"
)

// A Check is a scheduled garbage collection check: is this still referenced when
// the check is due? Checks are scheduled before the write that they cover, so no
// garbage is forgotten. A superfluous check does no harm.
//
// Checks are listed by hour and shard. The name of an entry encodes the whole
// check, so duplicates collapse.
type Check struct {
	Kind       CheckKind
	Repository string
	// Name is a tag, or the ID of an upload or removal. The other kinds have a
	// Digest.
	Name   string
	Digest digest.Digest
	// Content is set for a membership: content that was sent for the blob. It is
	// discarded if the blob's record has other content.
	Content format.ContentID
}

type CheckKind byte

const (
	CheckMember   CheckKind = 'b'
	CheckManifest CheckKind = 'm'
	checkTag      CheckKind = 't'
	CheckUpload   CheckKind = 'u'
	CheckBlob     CheckKind = 'B' // may have lost its last repository
	CheckRemoval  CheckKind = 'r' // the removal of a repository
)

// CheckShards spreads the checks of an hour over the nodes of a group.
const CheckShards = 8

// CheckList returns the list of checks that are due in an hour since 1970.
func CheckList(hour int64, shard int) string {
	return "review:" + strconv.FormatInt(hour, 10) + ":" + strconv.Itoa(shard)
}

func (c *Check) Encode() string {
	b := []byte{byte(c.Kind)}
	for _, field := range []string{c.Repository, c.Name, PackOptionalDigest(c.Digest)} {
		b = binary.AppendUvarint(b, uint64(len(field)))
		b = append(b, field...)
	}
	if c.Content != (format.ContentID{}) {
		b = append(b, c.Content[:]...)
	}
	return string(b)
}

func PackOptionalDigest(d digest.Digest) string {
	if d == "" {
		return ""
	}
	return PackDigest(d)
}

// ScheduleChecks schedules checks for the end of the grace period.
func (db *DB) ScheduleChecks(ctx context.Context, ts format.Timestamp, checks ...Check) error {
	if len(checks) == 0 {
		return nil
	}
	return db.records.AppendAll(ctx, db.CheckEntries(ts, checks...))
}

// CheckEntries returns what ScheduleChecks appends for one or more checks.
func (db *DB) CheckEntries(ts format.Timestamp, checks ...Check) store.Entries {
	entries := make([]format.ListEntry, 0, len(checks))
	for i := range checks {
		entries = append(entries, format.Add(checks[i].Encode(), ts))
	}
	h := fnv.New32a()
	_, _ = h.Write([]byte(entries[0].Name))
	return store.Entries{List: CheckList(db.NextCheckHour(), int(h.Sum32()%CheckShards)), Entries: entries}
}

// HourOf returns the number of hours from 1970 to t.
func HourOf(t time.Time) int64 { return format.TrashHour(format.Timestamp(t.UnixNano())) }

// NextCheckHour returns the hour for which checks are scheduled now.
func (db *DB) NextCheckHour() int64 {
	return HourOf(db.opt.Now().Add(db.opt.Grace)) + 1
}

// ParseCheck parses the result of Encode. ok is false for anything else.
func ParseCheck(s string) (c Check, ok bool) {
	if s == "" {
		return c, false
	}
	c.Kind = CheckKind(s[0])
	if !strings.ContainsRune("bmtuBr", rune(c.Kind)) {
		return c, false
	}
	rest := []byte(s[1:])
	var fields [3]string
	for i := range fields {
		size, k := binary.Uvarint(rest)
		if k <= 0 || size > uint64(len(rest)-k) {
			return c, false
		}
		fields[i] = string(rest[k : k+int(size)])
		rest = rest[k+int(size):]
	}
	c.Repository, c.Name = fields[0], fields[1]
	if fields[2] != "" {
		d, err := UnpackDigest(fields[2])
		if err != nil {
			return c, false
		}
		c.Digest = d
	}
	switch len(rest) {
	case 0:
	case len(c.Content):
		copy(c.Content[:], rest)
	default:
		return c, false
	}
	return c, true
}

// CurrentCheckList returns the list for checks that were scheduled by a clock
// that was ahead: the present one if list is due later than any valid list. Other
// lists keep their names. grace is that of Options.
func CurrentCheckList(list string, now time.Time, grace time.Duration) string {
	rest, ok := strings.CutPrefix(list, "review:")
	if !ok {
		return list
	}
	number, shard, ok := strings.Cut(rest, ":")
	hour, err := strconv.ParseInt(number, 10, 64)
	n, serr := strconv.Atoi(shard)
	due := HourOf(now.Add(cmp.Or(grace, defaultGrace))) + 1
	if !ok || err != nil || serr != nil || hour <= due+int64(MaxCheckDelay/timescale.Hour) {
		return list
	}
	return CheckList(due, n)
}

// MaxCheckDelay is how late a check may be scheduled: a request may be executed
// an hour after it was sent, clocks differ by minutes, and a step may take long.
const MaxCheckDelay = 3 * timescale.Hour
