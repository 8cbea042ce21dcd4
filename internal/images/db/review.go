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

// A Review is a scheduled garbage collection check of one object. When the review is due, the
// collector removes the object unless it is still referenced. An operation that may leave garbage
// schedules its reviews before it writes, so the collector misses no garbage. A superfluous review
// does no harm.
//
// Reviews are stored in lists, by the hour in which they are due, with ReviewShards lists per hour.
// The name of a list entry encodes the whole review, so scheduling the same review twice in one
// list leaves only one entry.
type Review struct {
	Kind       ReviewKind
	Repository string
	// Name identifies the object in the review of a tag, an upload, or a repository's removal: it
	// is the tag's name, or the ID of the upload or removal. All other kinds of review use Digest
	// instead.
	Name   string
	Digest digest.Digest
	// Content is set only for the kind ReviewLink. It identifies the chunks that the blob's push
	// has uploaded. If the blob's record uses other chunks, such as those of a concurrent push,
	// garbage collection discards the uploaded chunks.
	Content format.ContentID
}

type ReviewKind byte

const (
	ReviewLink     ReviewKind = 'b'
	ReviewManifest ReviewKind = 'm'
	reviewTag      ReviewKind = 't'
	ReviewUpload   ReviewKind = 'u'
	ReviewBlob     ReviewKind = 'B' // a blob that may no longer belong to any repository
	ReviewRemoval  ReviewKind = 'r' // the stored record of a repository's removal (see Removal)
)

// ReviewShards is the number of lists that hold the reviews of one hour. Using several lists
// spreads the reviews over the nodes of a group.
const ReviewShards = 8

// ReviewList returns the key of one of the ReviewShards lists that hold the reviews due in the
// given hour. Hours are counted from the Unix epoch.
func ReviewList(hour int64, shard int) string {
	key := append(make([]byte, 0, 32), "review:"...) // one allocation, because a scan builds thousands of keys
	key = append(strconv.AppendInt(key, hour, 10), ':')
	return string(strconv.AppendInt(key, int64(shard), 10))
}

// ReviewLists returns the keys of all lists that hold the reviews due in the given hour.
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

// ScheduleReviews makes garbage collection examine the objects that the reviews name, after the
// grace period has passed. ts is the timestamp for the list entries that hold the reviews.
func (db *DB) ScheduleReviews(ctx context.Context, ts format.Timestamp, reviews ...Review) error {
	if len(reviews) == 0 {
		return nil
	}
	return db.records.AppendAll(ctx, db.ReviewEntries(ts, reviews...))
}

// ReviewEntries returns the list entries that schedule one or more reviews, so that the caller can
// write them together with other entries.
func (db *DB) ReviewEntries(ts format.Timestamp, reviews ...Review) store.Entries {
	return ReviewEntriesDueIn(db.NextReviewHour(), ts, reviews...)
}

// ReviewEntriesDueIn is like DB.ReviewEntries, for an hour that DB.ReviewHourAfter has returned.
func ReviewEntriesDueIn(hour int64, ts format.Timestamp, reviews ...Review) store.Entries {
	entries := make([]format.ListEntry, 0, len(reviews))
	for i := range reviews {
		entries = append(entries, format.Add(reviews[i].Encode(), ts))
	}
	h := fnv.New32a()
	_, _ = h.Write([]byte(entries[0].Name))
	return store.Entries{List: ReviewList(hour, int(h.Sum32()%ReviewShards)), Entries: entries}
}

// HourOf returns the number of hours from 1970 to t.
func HourOf(t time.Time) int64 { return format.TrashHour(format.Timestamp(t.UnixNano())) }

// NextReviewHour returns the hour in which a review is due if it is scheduled now. That is the
// first full hour after the grace period has passed. Hours are counted from the Unix epoch.
func (db *DB) NextReviewHour() int64 {
	return HourOf(db.opt.Now().Add(db.opt.Grace)) + 1
}

// ReviewHourAfter returns the first hour after t for which a review can be scheduled now, but at
// most NextReviewHour.
func (db *DB) ReviewHourAfter(t time.Time) int64 {
	// The lead allows for clock skew. A review that arrives after its hour has been executed would
	// wait for that hour's second execution, a grace period later.
	const lead = timescale.Hour / 6
	earliest := HourOf(db.opt.Now().Add(lead))
	return min(max(HourOf(t), earliest)+1, db.NextReviewHour())
}

// ParseReview decodes a Review from the name of its list entry, which Review.Encode produces. ok is
// false for any other string.
func ParseReview(s string) (c Review, ok bool) {
	if s == "" {
		return c, false
	}
	c.Kind = ReviewKind(s[0])
	if !strings.ContainsRune("bmtuBr", rune(c.Kind)) {
		return c, false
	}
	rest := s[1:]
	var fields [3]string
	for i := range fields {
		size, k := binary.Uvarint([]byte(rest[:min(len(rest), binary.MaxVarintLen64)]))
		if k <= 0 || size > uint64(len(rest)-k) {
			return c, false
		}
		fields[i] = rest[k : k+int(size)]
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

// CurrentReviewList corrects the key of a review list that is due too far in the future, because a
// registry's clock was wrong. If the hour in the key is later than a correct clock could have
// chosen, the result has the hour of a review that is scheduled now. Any other key is returned
// unchanged.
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

// MaxReviewDelay is the longest time that scheduling a review can take, from computing the hour in
// which it is due until its list entry is stored. The time is long because the storage may execute
// a request an hour after it was sent, clocks differ by minutes, and an operation may be slow
// between the two steps.
const MaxReviewDelay = 3 * timescale.Hour
