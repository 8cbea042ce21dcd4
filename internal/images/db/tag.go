package db

import (
	"context"
	stdjson "encoding/json" // writes what earlier versions read
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/go-json-experiment/json"
	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// DeletedVersion returns the timestamp of the version that was deleted. Earlier versions
// gave the record a newer one after a refused PUT.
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
	// History lists earlier states, newest first, up to MaxHistory. If two
	// registries set a tag at the same moment, one of the two may be missing.
	History []TagChange

	Record *format.Record
	rule   int // of tagValue
}

// TagChange is a state of a tag. Digest is "" if the tag was deleted.
type TagChange struct {
	Digest digest.Digest `json:"d,omitempty"`
	Set    time.Time     `json:"t"`
	By     string        `json:"b,omitempty"` // who set or deleted it; "" if unknown
	With   digest.Digest `json:"w,omitempty"` // the manifest whose deletion deleted the tag
	// Undeleted says that an undelete has set the tag. Earlier versions have
	// ByUndelete instead.
	Undeleted bool `json:"u,omitempty"`
	// Version is the timestamp of the deleted version of With.
	Version format.Timestamp `json:"v,omitempty"`
}

// MaxHistory limits the history, so that a tag can be read at once.
const MaxHistory = 50

// tagValue is the content of a tag's record.
type tagValue struct {
	TagChange
	History []TagChange `json:"h,omitempty"`
	// Rule is that of the registry that wrote the record. Those that do not name one undo
	// the pushes of others.
	Rule int `json:"r,omitempty"`
}

// rule says that only who writes a value gives it a new timestamp.
const rule = 1

// ByUndelete stands for the user in the history of a tag that the command
// undelete has set.
const ByUndelete = "(undelete)"

// SetBefore returns when a deleted tag was last set to a manifest, according to its
// history; zero if unknown. An undelete of the deleted tag does not count.
func (t *Tag) SetBefore(d digest.Digest) time.Time {
	for i, c := range t.History {
		restored := c.undeleted() && i+1 < len(t.History) && t.History[i+1].Digest == ""
		if c.Digest == d && !restored {
			return c.Set
		}
	}
	return time.Time{}
}

// TagNote is the note of a tag in the list of tags if its timestamp does not say when it
// was set: that was under a condition, or before its deletion and undelete.
func TagNote(set time.Time) []byte {
	if set.IsZero() {
		return nil
	}
	return set.UTC().AppendFormat(nil, time.RFC3339Nano)
}

// Announced returns when a name joined the list of tags. Under a condition, the entry has the
// timestamp of a version that can be years old, and its size is the time.
func Announced(e *format.ListEntry) format.Timestamp {
	return max(e.Timestamp, format.Timestamp(e.Size))
}

// TagSet returns when a tag in the list of tags was set. An undelete does not count.
func TagSet(e format.ListEntry) time.Time {
	if set, err := time.Parse(time.RFC3339Nano, string(e.Note)); err == nil {
		return set
	}
	return e.Timestamp.Time()
}

// LastPush returns when a tag was last pushed with the manifest that it points to, or zero if
// that is unknown.
//
// Pushing the same manifest again changes neither the tag nor its history, but like every push
// it first renews the tag's back-reference to the manifest. An undelete renews the
// back-reference too, and stores the time of the last real push in its note.
func (db *DB) LastPush(ctx context.Context, repository, tag string, state TagChange) (time.Time, error) {
	backrefs, err := db.records.List(ctx, BackrefList(repository, state.Digest))
	if err != nil {
		return time.Time{}, err
	}
	e, ok := backrefs.Get(TagBackref(tag))
	if !ok || e.Dropped() {
		return time.Time{}, nil
	}
	if state.undeleted() && len(e.Note) == 0 && !e.Timestamp.Time().After(state.Set) { // earlier versions write no note
		return time.Time{}, nil
	}
	return TagSet(e), nil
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

// ParseTag parses the record of a tag, which may be nil.
func ParseTag(repository, tag string, rec *format.Record) (*Tag, error) {
	t := &Tag{Name: tag, Record: rec}
	if rec == nil || len(rec.Inline) == 0 {
		return t, nil
	}
	var v tagValue
	if err := json.Unmarshal(rec.Inline, &v); err != nil {
		return nil, fmt.Errorf("record of tag %s:%s: %w", repository, tag, err)
	}
	t.TagChange, t.History, t.rule = v.TagChange, v.History, v.Rule
	if !Visible(rec) {
		t.Digest = ""
	}
	return t, nil
}

// WarnOfOldRegistry logs that a registry of an earlier version takes pushes beside this one,
// if the tag shows it.
func (db *DB) WarnOfOldRegistry(t *Tag) {
	if t.Digest != "" && t.rule < rule && t.Set.After(db.started.Add(format.MaxAhead)) { // clocks differ
		db.records.Groups().Warn("old registry", "a registry of an earlier version takes pushes, and can undo those of others: set storage.maintenance.readonly there, then replace it",
			"tag", t.Record.Name, "pushed", t.Set)
	}
}

// ChangedRecord returns the record of t after a change at a time. A change without a
// digest deletes the tag. ts is the timestamp of the record.
func (t *Tag) ChangedRecord(repository string, c TagChange, ts, now format.Timestamp) (*format.Record, error) {
	c.Set = now.Time()
	v := tagValue{TagChange: c, Rule: rule}
	if !t.Set.IsZero() { // otherwise it never pointed to anything: see RemoveTagName
		v.History = append([]TagChange{t.TagChange}, t.History...)
		v.History = v.History[:min(len(v.History), MaxHistory)]
	}
	b, err := stdjson.Marshal(v)
	rec := &format.Record{State: format.StateFile, Timestamp: ts, Mtime: now, Name: TagKey(repository, t.Name), Inline: b}
	if c.Digest == "" {
		rec.State = format.StateTombstone
	}
	return rec, err
}

// Matches reports whether the tag points to one of the manifests. "*" matches any
// manifest.
func (t *Tag) Matches(manifests []digest.Digest) bool {
	return t.Digest != "" && (slices.Contains(manifests, t.Digest) || slices.Contains(manifests, "*"))
}

// RemoveTagName removes a name from the list of tags that has no tag, because the push that
// announced it has died or was refused. e is its entry. What may still arrive of that push
// loses to the tombstone, and any other push wins.
func (db *DB) RemoveTagName(ctx context.Context, repository string, e format.ListEntry) error {
	t, err := db.ReadTag(ctx, repository, e.Name)
	if err != nil || t.Digest != "" {
		return err
	}
	ts := e.Timestamp.Step(StepUntagged)
	if t.Record == nil || t.Record.Timestamp < ts {
		rec := format.Record{Name: TagKey(repository, e.Name)}
		if t.Record != nil {
			rec = *t.Record // with its history
		}
		rec.State, rec.Timestamp, rec.Mtime = format.StateTombstone, ts, db.records.Now()
		if err := db.records.Write(ctx, &rec); err != nil {
			return err
		}
	}
	return db.records.Append(ctx, TagsList(repository), format.Drop(e.Name, ts))
}

// DeletedWith reports whether the deletion of manifest d deleted the tag, and
// what the tag pointed to before. rec is the deleted version.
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

// RecordWithHistory returns the record of t with other states merged into its
// history. states[0] is the present one.
func (t *Tag) RecordWithHistory(repository string, states []TagChange, ts format.Timestamp) (*format.Record, error) {
	value := tagValue{TagChange: states[0], History: slices.Clone(states[1:]), Rule: rule}
	if !t.Set.IsZero() {
		value.History = append(append(value.History, t.TagChange), t.History...)
		slices.SortStableFunc(value.History, func(a, b TagChange) int { return b.Set.Compare(a.Set) })
	}
	value.History = value.History[:min(len(value.History), MaxHistory)]
	inline, err := stdjson.Marshal(value)
	return &format.Record{State: format.StateFile, Timestamp: ts, Mtime: ts, Name: TagKey(repository, t.Name), Inline: inline}, err
}
