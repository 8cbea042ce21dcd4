package layout

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/s3"
)

// Name identifies a snapshot. Its text has the form BRANCH/SEQUENCE-RANDOM-ID, and is empty for the
// zero value.
type Name struct {
	// Branch identifies the copy of the registry that wrote the snapshot.
	Branch string
	// Sequence orders the snapshots of a branch. It also encodes how many hours the registry had
	// been running when it wrote the snapshot; see PerHour.
	Sequence uint64
	ID       string
}

// PerHour is how many sequence numbers belong to each hour of a registry's running time. For
// example, the snapshots of hour 3 are numbered from 30,000. Expiry measures the age of snapshots
// in these hours, so that neither a long shutdown nor a wrong clock makes the whole history expire.
const PerHour = 10_000

// sequenceDigits is the width of a sequence number in a key.
const sequenceDigits = 12

// Hour returns the hour in which the snapshot was written, counted in hours of the registry's
// running time.
func (n Name) Hour() uint64 { return n.Sequence / PerHour }

// leadsTo reports whether n equals other, or is an earlier snapshot of the same branch.
func (n Name) leadsTo(other Name) bool {
	return n == other || n.Branch == other.Branch && n.Sequence < other.Sequence
}

// IsZero reports whether n names no snapshot.
func (n Name) IsZero() bool { return n == Name{} }

func (n Name) String() string {
	if n.IsZero() {
		return ""
	}
	sequence := strconv.FormatUint(n.Sequence, 10)
	padding := strings.Repeat("0", max(0, sequenceDigits-len(sequence)))
	return n.Branch + "/" + padding + sequence + "-" + n.ID
}

// Key returns the key of the snapshot's object.
func (n Name) Key() string { return snapshotsPrefix + n.String() }

// MarshalText implements encoding.TextMarshaler.
func (n Name) MarshalText() ([]byte, error) { return []byte(n.String()), nil }

// UnmarshalText implements encoding.TextUnmarshaler.
func (n *Name) UnmarshalText(text []byte) error { return n.parse(string(text)) }

func (n *Name) parse(text string) error {
	branch, rest, _ := strings.Cut(text, "/")
	sequence, id, ok := parseSequence(rest)
	if len(text) > 0 && (!ok || !isID(branch)) {
		return fmt.Errorf("%q is not the name of a snapshot", text)
	}
	*n = Name{branch, sequence, id}
	return nil
}

// parseSequence splits a name of the form SEQUENCE-RANDOM-ID into its sequence number and random
// ID.
func parseSequence(s string) (sequence uint64, id string, ok bool) {
	number, id, _ := strings.Cut(s, "-")
	sequence, err := strconv.ParseUint(number, 10, 64)
	return sequence, id, err == nil && len(number) == sequenceDigits && isID(id)
}

// Lineage describes how a branch relates to other branches. All snapshots of a branch have the same
// Lineage.
type Lineage struct {
	// Supersedes lists the branches that this branch replaces.
	Supersedes []string `json:"supersedes,omitempty"`
	// Ancestors lists the forks that lead to this branch, oldest first. A fork is the snapshot of
	// an earlier branch from which the next branch continued.
	Ancestors []Name `json:"ancestors,omitempty"`
	// Opened is when the first snapshot of the branch was written, according to the writer's clock.
	// It is zero in branches that were written by older versions of the program.
	Opened time.Time `json:"opened,omitzero"`
	// LeftBehind lists the branches that "bucket claim", or a restore that chose between two
	// registries, has superseded although they had snapshots outside this branch's history.
	LeftBehind []string `json:"left_behind,omitempty"`
}

// Inherits reports whether a snapshot of another branch is part of this branch's history. That
// history includes each fork in Ancestors, and the snapshots before the fork on the same branch.
func (l Lineage) Inherits(name Name) bool {
	return slices.ContainsFunc(l.Ancestors, func(fork Name) bool { return name.leadsTo(fork) })
}

// Snapshot describes the registry at one time. It is published before its blobs are uploaded.
type Snapshot struct {
	Version int `json:"version"`
	// Time is when the writer finished reading the registry, according to the writer's clock.
	Time time.Time `json:"time"`
	Lineage
	// Complete names the newest earlier snapshot that the writer knew to be fully restorable: all
	// of its blobs had been uploaded, and it had no Problems.
	Complete  Name `json:"complete,omitzero"`
	Manifests int  `json:"manifests"`
	Tags      int  `json:"tags"`
	// Problems counts the manifests, tags, and other data that the registry could not read, and
	// that may therefore be missing from the snapshot.
	Problems int `json:"problems,omitempty"`
	// Kinds lists the types of data other than images that the snapshot covers, such as "tokens". A
	// type is listed even if it has no entries. Package kinds defines the names. Kinds is nil in
	// snapshots that were written by older versions of the program.
	Kinds []string `json:"kinds,omitempty"`
	// Attended means that the writer is a server that answers roll calls and marks its orderly
	// stop. Commands and older versions of the program do neither.
	Attended bool `json:"attended,omitempty"`
	// Marker says whether the registry has had logins. It is nil in snapshots that were written by
	// older versions of the program.
	Marker *Marker `json:"marker,omitempty"`
	// Settings comes from the configuration of the server that wrote this snapshot or an earlier
	// one. It is nil in snapshots that were written by older versions of the program.
	Settings *Settings `json:"settings,omitempty"`
	// Unrecovered lists what the writer's recovery at the time Recovered could not restore, so that
	// the next recovery can repeat the warning.
	Unrecovered []images.Problem `json:"unrecovered,omitempty"`
	Recovered   time.Time        `json:"recovered,omitzero"`
	Parts       []Part           `json:"parts"`
}

// WriteSnapshot stores a snapshot, and sets its version.
func (b *Bucket) WriteSnapshot(ctx context.Context, name Name, s *Snapshot) error {
	s.Version = Version
	b.cacheHead(name, s)
	return b.writeJSON(ctx, name.Key(), s)
}

// ErrExpired means that a snapshot does not exist, usually because it has expired since a listing.
var ErrExpired = errors.New("the snapshot no longer exists")

// ReadSnapshot reads a snapshot. It can fail with ErrExpired or ErrDamaged.
func (b *Bucket) ReadSnapshot(ctx context.Context, name Name) (*Snapshot, error) {
	var s Snapshot
	err := b.readJSON(ctx, name.Key(), &s, &s.Version)
	if errors.Is(err, s3.ErrNotFound) {
		return nil, fmt.Errorf("%s: %w", name, ErrExpired)
	}
	if err == nil && (s.Parts == nil || slices.ContainsFunc(s.Parts, func(p Part) bool { return !isPartKey(p.Key) || p.Size <= 0 })) {
		err = errors.New("it has no valid list of parts")
	}
	return &s, b.damaged(ctx, name.Key(), err)
}

// Entry is a snapshot in a listing.
type Entry struct {
	Name
	Uploaded time.Time // according to the bucket's clock
}

// Entries lists the snapshots of all branches, ordered by sequence number.
func (b *Bucket) Entries(ctx context.Context) ([]Entry, error) {
	entries, _, err := b.listSnapshots(ctx)
	return entries, err
}

func (b *Bucket) listSnapshots(ctx context.Context) (entries []Entry, rollCalls []string, err error) {
	err = b.List(ctx, snapshotsPrefix, func(o s3.Object) error {
		var name Name
		if strings.HasPrefix(o.Key, rollCallPrefix) {
			rollCalls = append(rollCalls, o.Key)
		} else if name.parse(o.Key[len(snapshotsPrefix):]) == nil {
			entries = append(entries, Entry{name, o.Modified})
		}
		return nil
	})
	slices.SortStableFunc(entries, func(a, b Entry) int { return cmp.Compare(a.Sequence, b.Sequence) })
	return entries, rollCalls, err
}
