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

// A Review is a scheduled task of garbage collection: when it is due, the collector removes the
// object that the review names if nothing refers to that object. An operation schedules its reviews
// before the write that may leave garbage, so the collector misses no garbage. A superfluous review
// does no harm.
//
// Reviews are listed by hour and shard. The name of an entry encodes the whole review, so
// scheduling the same review twice in one list leaves only one entry.
type Review struct {
	Kind       ReviewKind
	Repository string
	// Name identifies the object in the review of a tag, an upload, or a repository's removal: it
	// is the tag's name, or the ID of the upload or removal. All other kinds of review use Digest
	// instead.
	Name   string
	Digest digest.Digest
	// Content identifies the content that was uploaded for the blob in a ReviewLink. That content
	// is discarded if the blob's record refers to other content.
	Content format.ContentID
}

type ReviewKind byte

const (
	ReviewLink     ReviewKind = 'b'
	ReviewManifest ReviewKind = 'm'
	reviewTag      ReviewKind = 't'
	ReviewUpload   ReviewKind = 'u'
	ReviewBlob     ReviewKind = 'B' // a blob that may have lost its last link
	ReviewRemoval  ReviewKind = 'r' // the removal of a repository
)

// ReviewShards is the number of lists that the reviews of one hour are split into, which spreads
// them over the nodes of a group.
const ReviewShards = 8

// ReviewList returns the key of one shard of the reviews that are due in the given hour. Hours are
// counted from the Unix epoch.
func ReviewList(hour int64, shard int) string {
	key := append(make([]byte, 0, 32), "review:"...) // one allocation, because a scan builds thousands of keys
	key = append(strconv.AppendInt(key, hour, 10), ':')
	return string(strconv.AppendInt(key, int64(shard), 10))
}

// ReviewLists returns the keys of all shards of the reviews that are due in the given hour.
func ReviewLists(hour int64) []string {
	lists := make([]string, ReviewShards)
	for shard := range lists {
		lists[shard] = ReviewList(hour, shard)
	}
	return lists
}

func (c *Review) Encode() string {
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

// ScheduleReviews schedules reviews for the end of the grace period.
func (db *DB) ScheduleReviews(ctx context.Context, ts format.Timestamp, reviews ...Review) error {
	if len(reviews) == 0 {
		return nil
	}
	return db.records.AppendAll(ctx, db.ReviewEntries(ts, reviews...))
}

// ReviewEntries returns the list entries that ScheduleReviews would append for one or more reviews.
func (db *DB) ReviewEntries(ts format.Timestamp, reviews ...Review) store.Entries {
	entries := make([]format.ListEntry, 0, len(reviews))
	for i := range reviews {
		entries = append(entries, format.Add(reviews[i].Encode(), ts))
	}
	h := fnv.New32a()
	_, _ = h.Write([]byte(entries[0].Name))
	return store.Entries{List: ReviewList(db.NextReviewHour(), int(h.Sum32()%ReviewShards)), Entries: entries}
}

// HourOf returns the number of hours from 1970 to t.
func HourOf(t time.Time) int64 { return format.TrashHour(format.Timestamp(t.UnixNano())) }

// NextReviewHour returns the hour in which a review is due if it is scheduled now.
func (db *DB) NextReviewHour() int64 {
	return HourOf(db.opt.Now().Add(db.opt.Grace)) + 1
}

// ParseReview parses the result of Encode. ok is false for anything else.
func ParseReview(s string) (c Review, ok bool) {
	if s == "" {
		return c, false
	}
	c.Kind = ReviewKind(s[0])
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

// CurrentReviewList corrects the key of a review list that was written with a clock that ran ahead.
// If the list is due later than any valid list, the result is the key of the list that currently
// receives new reviews. Otherwise, the key is returned unchanged.
func CurrentReviewList(list string, now time.Time, grace time.Duration) string {
	rest, ok := strings.CutPrefix(list, "review:")
	if !ok {
		return list
	}
	number, shard, ok := strings.Cut(rest, ":")
	hour, err := strconv.ParseInt(number, 10, 64)
	n, serr := strconv.Atoi(shard)
	due := HourOf(now.Add(cmp.Or(grace, defaultGrace))) + 1
	if !ok || err != nil || serr != nil || hour <= due+int64(MaxReviewDelay/timescale.Hour) {
		return list
	}
	return ReviewList(due, n)
}

// MaxReviewDelay is the longest delay with which a review may be added to its list. It covers three
// causes: a request may be executed an hour after it was sent, clocks differ by minutes, and a
// single step may take a long time.
const MaxReviewDelay = 3 * timescale.Hour
