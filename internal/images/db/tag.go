package db

import (
	"bytes"
	"context"
	stdjson "encoding/json" // encodes tags in the form that earlier releases can read
	"encoding/json/v2"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// DeletedVersion takes the record of a deleted manifest, and returns a timestamp that identifies
// the version that was deleted. That is normally the record's own timestamp. However, earlier
// releases advanced a record's timestamp after a refused PUT. They saved the original timestamp in
// the attribute AttrVersion, so that attribute takes precedence.
func DeletedVersion(deleted *format.Record) format.Timestamp {
	if ts, err := strconv.ParseUint(string(deleted.Attrs[AttrVersion]), 10, 64); err == nil {
		return format.Timestamp(ts)
	}
	return deleted.Timestamp
}

// Tag is the state of a tag and its history.
type Tag struct {
	Name string
	TagChange
	// History lists up to MaxHistory earlier states, newest first. If two registries set the tag at
	// the same moment, the history may lack the change that was overwritten.
	History []TagChange

	Record *format.Record
}

// TagChange is one entry in a tag's history: the tag was set to Digest, or was deleted if Digest is
// "".
type TagChange struct {
	Digest digest.Digest `json:"d,omitempty"`
	Set    time.Time     `json:"t"`
	By     string        `json:"b,omitempty"` // who set or deleted it; "" if unknown
	With   digest.Digest `json:"w,omitempty"` // the manifest whose deletion also deleted the tag, or ""
	// Undeleted is true if an undelete set the tag. Earlier releases did not have this field, and
	// marked an undelete by setting By to ByUndelete.
	Undeleted bool `json:"u,omitempty"`
	// Version is set only if the field With is set. A manifest can be deleted, pushed again, and
	// deleted again, so Version identifies which of these deletions removed the tag. It is the
	// timestamp of the manifest version that was deleted.
	Version format.Timestamp `json:"v,omitempty"`
	// Rank is when an imported tag was pushed to its source, or zero; see Tag.RankOf. Earlier
	// releases ignore it. They would count periods from it if it replaced one of the other times.
	Rank time.Time `json:"o,omitzero"`
	// Converted is when the tag was converted from Distribution's layout, or zero. Both Set and
	// Rank are then its push there.
	Converted time.Time `json:"c,omitzero"`
	// Unreported is true if the change was hidden from webhooks, as in a follower's first copy.
	Unreported bool `json:"q,omitempty"`
}

// MaxHistory limits the number of states in a tag's history, so that a tag can be loaded with a
// single read.
const MaxHistory = 50

// tagValue is the content of a tag's record.
type tagValue struct {
	TagChange
	History []TagChange `json:"h,omitempty"`
	// Rule is the version of the timestamp scheme that wrote the tag (see the constant rule), or 0
	// in old records. ParseTagState expects it after the history.
	Rule int `json:"r,omitempty"`
}

// rule is the version of the scheme by which this release assigns timestamps to records. It is
// stored in tagValue.Rule. In version 1, a value gets a new timestamp only when a client writes it.
const rule = 1

// ByUndelete is the user name that the undelete command records in a tag's history.
const ByUndelete = "(undelete)"

// ByReview is the user name that garbage collection records in a tag's history.
const ByReview = "(review)"

// IsCleanup reports whether a retention rule or garbage collection has made the change.
func (c *TagChange) IsCleanup() bool { return IsRuleActor(c.By) || c.By == ByReview }

// SetBefore returns the time at which a deleted tag was last pointed at the manifest d, according
// to the tag's history. It returns zero if the time is unknown. Restoring the deleted tag with an
// undelete does not count as setting it.
func (t *Tag) SetBefore(d digest.Digest) time.Time { return lastSet(t.History, d).Set }

// LeftAt returns when the tag last left the manifest d, or zero if its history does not say.
func (t *Tag) LeftAt(d digest.Digest) time.Time {
	next := t.TagChange
	for _, state := range t.History {
		if state.Digest == d {
			return next.Set
		}
		next = state
	}
	return time.Time{}
}

// Pusher returns the user who pointed the tag at its current manifest, or "" if that user is
// unknown. If the tag was deleted and then undeleted, the result is still the user who originally
// set it.
func (t *Tag) Pusher() string { return lastSet(t.states(), t.Digest).By }

// states returns the tag's current state and its history, newest first.
func (t *Tag) states() []TagChange { return append([]TagChange{t.TagChange}, t.History...) }

// lastSet returns the newest state in which the tag points to d, or the zero TagChange if there is
// none. states must be ordered newest first. An undelete that merely brought back the deleted tag
// is skipped.
func lastSet(states []TagChange, d digest.Digest) TagChange {
	if states = fromLastSet(states, d); len(states) > 0 {
		return states[0]
	}
	return TagChange{}
}

// fromLastSet returns the state that lastSet finds, followed by the earlier states, or nil.
func fromLastSet(states []TagChange, d digest.Digest) []TagChange {
	for i, c := range states {
		restored := c.undeleted() && i+1 < len(states) && states[i+1].Digest == ""
		if c.Digest == d && !restored {
			return states[i:]
		}
	}
	return nil
}

// TagEntryValue encodes the time at which a tag was set, for the Value field of the tag's list
// entry. TagSet decodes it. The Value is needed only if that time differs from the entry's
// timestamp, as it does after a conditional write or an undelete.
func TagEntryValue(set time.Time) []byte {
	if set.IsZero() {
		return nil
	}
	return set.UTC().AppendFormat(nil, time.RFC3339Nano)
}

// Announced returns the time at which an entry was added to a tag list or a back-reference list.
// That is usually the entry's timestamp.
//
// However, some entries copy their timestamp from a record that may be years old, and keep the real
// time in their Size field. Conditional writes, repeated pushes, and restores add such entries.
func Announced(e *format.ListEntry) format.Timestamp {
	return max(e.Timestamp, format.Timestamp(e.Size))
}

// Pending reports whether a push has added the list entry e, but has not yet written the record
// that e names. rec is that record, or nil if there is none. If the push has failed, the entry
// stays pending.
//
// A caller that watches lists for changes must reread the record of a pending entry later, because
// the list does not change again when the record is written.
func Pending(e *format.ListEntry, rec *format.Record) bool {
	return !e.Dropped() && (rec == nil || rec.Timestamp < e.Timestamp)
}

// TagSet returns the time at which a tag was set, given its entry in the tag list. An undelete does
// not change that time.
func TagSet(e format.ListEntry) time.Time {
	if set, err := time.Parse(time.RFC3339Nano, string(e.Value)); err == nil {
		return set
	}
	return e.Timestamp.Time()
}

// LastPush returns the time at which a tag was last pushed with the manifest state.Digest, or zero
// if that time is unknown.
//
// The tag's history cannot provide this time, because pushing the same manifest again changes
// neither the tag nor its history. However, every push renews the tag's entry in the manifest's
// back-references, so LastPush reads that entry. An undelete also renews the entry, but stores the
// time of the last real push in the entry's Value field.
func (db *DB) LastPush(ctx context.Context, repository, tag string, state TagChange) (time.Time, error) {
	backrefs, err := db.records.SalvageList(ctx, BackrefList(repository, state.Digest))
	if err != nil {
		return time.Time{}, err
	}
	return LastPushIn(backrefs, tag, state), nil
}

// LastPushIn is like DB.LastPush, given the back-references of the manifest state.Digest.
func LastPushIn(backrefs *store.List, tag string, state TagChange) time.Time {
	e, ok := backrefs.Get(TagBackref(tag))
	if !ok || e.Dropped() {
		return time.Time{}
	}
	if state.undeleted() && len(e.Value) == 0 && !e.Timestamp.Time().After(state.Set) {
		// The tag was undeleted by an earlier release, which did not store the push time.
		return time.Time{}
	}
	return TagSet(e)
}

func (c *TagChange) undeleted() bool { return c.Undeleted || c.By == ByUndelete }

// ReadTag returns the state of a tag. Digest is "" if the tag does not exist.
func (db *DB) ReadTag(ctx context.Context, repository, tag string) (*Tag, error) {
	rec, err := db.records.Read(ctx, TagKey(repository, tag))
	if err != nil {
		return nil, err
	}
	return ParseTag(repository, tag, rec)
}

// ParseTag parses the record of a tag. If rec is nil, the tag has never existed, and the result has
// only a name.
func ParseTag(repository, tag string, rec *format.Record) (*Tag, error) {
	t := &Tag{Name: tag, Record: rec}
	if rec == nil || len(rec.Inline) == 0 {
		return t, nil
	}
	var v tagValue
	if err := json.Unmarshal(rec.Inline, &v); err != nil {
		return nil, fmt.Errorf("record of tag %s:%s: %w", repository, tag, err)
	}
	t.TagChange = v.TagChange
	t.History = v.History
	if !Visible(rec) {
		t.Digest = ""
	}
	t.noteConversion(rec.Mtime.Time())
	return t, nil
}

// These strings enclose the history in an encoded tagValue. They cannot occur within a JSON string,
// whose quotes are escaped.
var (
	historyStart = []byte(`,"h":[`)
	historyEnd   = fmt.Appendf(nil, `],"r":%d}`, rule)
)

// ParseTagState is like ParseTag, but may omit the history, which is most of the work for a tag
// that has moved often. Use the result only for reading.
func ParseTagState(repository, tag string, rec *format.Record) (*Tag, error) {
	if rec == nil {
		return ParseTag(repository, tag, nil)
	}
	state, history, _ := bytes.Cut(rec.Inline, historyStart)
	if !bytes.HasSuffix(history, historyEnd) {
		return ParseTag(repository, tag, rec)
	}
	abridged := *rec
	abridged.Inline = slices.Concat(state, historyEnd[len("]"):])
	return ParseTag(repository, tag, &abridged)
}

// PointsTo reports whether a tag's record certainly points to d, without parsing it. If not, only
// ParseTagState can tell.
func PointsTo(rec *format.Record, d digest.Digest) bool {
	if !Visible(rec) {
		return false
	}
	rest, hasDigest := bytes.CutPrefix(rec.Inline, []byte(`{"d":"`))
	target, _, _ := bytes.Cut(rest, []byte(`"`))
	return hasDigest && string(target) == string(d)
}

// ChangedRecord returns the record that stores c as the new state of the tag t, and moves the
// previous state into the history. If c has no digest, the record is a tombstone, which deletes the
// tag. version is the record's timestamp, and changedAt is the time of the change.
func (t *Tag) ChangedRecord(repository string, c TagChange, version, changedAt format.Timestamp) (*format.Record, error) {
	c.Set = changedAt.Time()
	v := tagValue{TagChange: c, Rule: rule}
	// Add the previous state to the history only if the tag has ever been set. A tag can have a
	// record without ever having been set, because RemoveTagName writes a tombstone for a tag whose
	// first push failed.
	if !t.Set.IsZero() {
		v.History = append([]TagChange{t.TagChange}, t.History...)
		v.History = v.History[:min(len(v.History), MaxHistory)]
	}
	b, err := stdjson.Marshal(v)
	rec := &format.Record{State: format.StateLive, Timestamp: version, Mtime: changedAt, Name: TagKey(repository, t.Name), Inline: b}
	if c.Digest == "" {
		rec.State = format.StateTombstone
	}
	return rec, err
}

// Matches reports whether the tag points to one of the given manifests. "*" matches any manifest.
func (t *Tag) Matches(manifests []digest.Digest) bool {
	return t.Digest != "" && (slices.Contains(manifests, t.Digest) || slices.Contains(manifests, "*"))
}

// ChangedSince reports whether the tag was set or deleted after an earlier read. It returns false
// if earlier is nil.
func (t *Tag) ChangedSince(earlier *Tag) bool {
	return earlier != nil && (t.Digest != earlier.Digest || !t.Set.Equal(earlier.Set))
}

// RemoveTagName removes the entry e from the tag list if the tag does not exist. A push that
// crashed or was refused leaves such an entry.
//
// A delayed write of that push could still create the tag. To prevent this, RemoveTagName first
// writes a tombstone with a timestamp just above the entry's. Any newer push still wins over the
// tombstone.
func (db *DB) RemoveTagName(ctx context.Context, repository string, e format.ListEntry) error {
	t, err := db.ReadTag(ctx, repository, e.Name)
	if err != nil {
		return err
	}
	if t.Digest != "" || Damaged(t.Record) {
		return nil
	}
	ts := e.Timestamp.Step(StepUntagged)
	if t.Record == nil || t.Record.Timestamp < ts {
		rec := format.Record{Name: TagKey(repository, e.Name)}
		if t.Record != nil {
			rec = *t.Record // keep the history
		}
		rec.State = format.StateTombstone
		rec.Timestamp = ts
		rec.Mtime = db.records.Now()
		if err := db.records.Write(ctx, &rec); err != nil {
			return err
		}
	}
	return db.records.Append(ctx, TagsList(repository), format.Drop(e.Name, ts))
}

// DeletedWith reports whether the tag was deleted together with the manifest d. rec is the record
// of that deleted manifest. If ok is true, before is the digest that the tag last pointed to. It
// differs from d for an attached tag of d.
func (t *Tag) DeletedWith(d digest.Digest, rec *format.Record) (before digest.Digest, ok bool) {
	version := DeletedVersion(rec)
	if t.Digest != "" || t.With != d || len(t.History) == 0 {
		return "", false
	}
	if t.Version != 0 && t.Version != version.Step(0) || t.Version == 0 && t.Set.Before(version.Time()) {
		return "", false
	}
	return t.History[0].Digest, t.History[0].Digest != ""
}

// RecordWithHistory returns a new record for the tag t, with the timestamp ts. states[0] becomes
// the tag's current state. The remaining states are merged with t's own state and history to form
// the new history.
func (t *Tag) RecordWithHistory(repository string, states []TagChange, ts format.Timestamp) (*format.Record, error) {
	value := tagValue{TagChange: states[0], History: slices.Clone(states[1:]), Rule: rule}
	if !t.Set.IsZero() {
		value.History = append(append(value.History, t.TagChange), t.History...)
		slices.SortStableFunc(value.History, func(a, b TagChange) int { return b.Set.Compare(a.Set) })
	}
	value.History = value.History[:min(len(value.History), MaxHistory)]
	inline, err := stdjson.Marshal(value)
	return &format.Record{State: format.StateLive, Timestamp: ts, Mtime: ts, Name: TagKey(repository, t.Name), Inline: inline}, err
}
