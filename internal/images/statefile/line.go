package statefile

import (
	"encoding/json"
	"time"
	"unicode/utf8"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/denylist"
	"github.com/elliptics-registry/elliptics-registry/internal/images/running"
	"github.com/elliptics-registry/elliptics-registry/internal/images/scans"
	"github.com/elliptics-registry/elliptics-registry/internal/images/teamlist"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// Line is one line of JSON in the state file of an export, or in a snapshot in a bucket. Each line
// describes one thing, so it sets only one field. The exception is the first line of a state file,
// which sets Version, Moment, and Store.
type Line struct {
	Version int        `json:"version,omitempty"`
	Moment  *time.Time `json:"moment,omitempty"` // first line only: the point in time that the export represents
	Store   string     `json:"store,omitempty"`  // first line only: images.Store.ID of the exported store, if known
	Tag     *Tag       `json:"tag,omitempty"`
	// Mirrored describes a manifest that was fetched from an upstream registry.
	Mirrored *Mirrored `json:"mirrored,omitempty"`
	// Blocked describes an image that the registry refuses to serve.
	Blocked *Block `json:"blocked,omitempty"`
	// Omitted names a blob that an image in the export needs, but that the export does not contain.
	// An incremental export leaves out such a blob because an earlier export already has it.
	Omitted *Omitted `json:"omitted,omitempty"`
	// Running is a tag or a digest that an environment has reported as running.
	Running *running.Saved `json:"running,omitempty"`
	// Token is an access token, encoded as JSON by the tokens package. It contains the hash of the
	// token's secret, but not the secret itself.
	Token json.RawMessage `json:"token,omitempty"`
	// OfTeam is an immutability rule or a webhook of a team, with its secrets.
	OfTeam *teamlist.Saved `json:"of_team,omitempty"`
	// Entry is an entry of a list. An export has only the days of last use of tokens and accounts.
	Entry *Entry  `json:"entry,omitempty"`
	End   *Counts `json:"end,omitempty"` // last line only; proves that the file is complete

	// The following kinds of lines occur only in a bucket, never in an export.
	Manifest *Manifest           `json:"manifest,omitempty"`
	Followed *Followed           `json:"followed,omitempty"`
	Purged   *images.PurgeMarker `json:"purged,omitempty"`
	Scan     *scans.Saved        `json:"scan,omitempty"`
	Record   *Record             `json:"record,omitempty"`
}

// Encode returns the line in JSON, with a final newline.
func (l Line) Encode() ([]byte, error) {
	b, err := json.Marshal(l)
	return append(b, '\n'), err
}

// Mirrored records the upstream registry from which the pull-through cache has fetched a manifest.
// An import treats a manifest as mirrored only if the state file has such a line for it. Unlike a
// pushed manifest, a mirrored manifest may lack layers, because the cache stores only the layers
// that clients have pulled.
type Mirrored struct {
	Repository string        `json:"repository"`
	Digest     digest.Digest `json:"digest"`
	Origin     string        `json:"origin"`
}

// Block is the form in which the state file stores a denylist.Entry.
type Block struct {
	Image  string          `json:"image"`
	Digest digest.Digest   `json:"digest,omitempty"`
	Parts  []digest.Digest `json:"parts,omitempty"`
	Reason string          `json:"reason,omitempty"`
	By     string          `json:"by,omitempty"`
	Since  time.Time       `json:"since,omitzero"`
}

// Repository returns the repository of the blocked image.
func (b *Block) Repository() string { return (*denylist.Entry)(b).Repository() }

// AsOf returns the block of a backup that was made at the given moment. That moment stands in for
// the block's time, which the exports of earlier versions lack.
func (b *Block) AsOf(moment time.Time) denylist.Entry {
	block := denylist.Entry(*b)
	if block.Since.IsZero() {
		block.Since = moment
	}
	return block
}

// Tag describes a tag, including the digests that it pointed to earlier.
type Tag struct {
	Repository string `json:"repository"`
	Name       string `json:"name"`
	// States holds the tag's current and earlier values, newest first. It is empty if the tag was
	// deleted.
	States []images.TagChange `json:"states,omitempty"`
	// Deleted holds the history of a deleted tag, newest first. It occurs only in a bucket, never
	// in an export. Even there, it is set only if one of the images that the tag pointed to still
	// exists.
	Deleted []images.TagChange `json:"deleted,omitempty"`
	images.TagTimes
	// Immutable is the digest that an immutability rule has fixed the tag to.
	Immutable digest.Digest `json:"immutable,omitempty"`
}

// Manifest is a manifest or an index in one repository.
type Manifest struct {
	Repository string        `json:"repository"`
	Digest     digest.Digest `json:"digest"`
	MediaType  string        `json:"mediaType"`
	images.ManifestTimes
	// Blobs and Children list the blobs and child manifests that a restore needs. Optional content,
	// such as a foreign layer, is listed only if the registry had it.
	Blobs    []digest.Digest `json:"blobs,omitempty"`
	Children []digest.Digest `json:"children,omitempty"`
	// Text holds the content. If the content is not valid UTF-8, Binary holds it instead.
	Text   string `json:"content,omitempty"`
	Binary []byte `json:"base64,omitempty"`
}

// SetContent stores the manifest's content in Text if the content is valid UTF-8, and in Binary
// otherwise.
func (m *Manifest) SetContent(content []byte) {
	if utf8.Valid(content) {
		m.Text = string(content)
	} else {
		m.Binary = content
	}
}

// Content returns the manifest's raw content, from whichever of Binary and Text holds it.
func (m *Manifest) Content() []byte {
	if m.Binary != nil {
		return m.Binary
	}
	return []byte(m.Text)
}

// Followed describes a repository that is, or once was, replicated from another registry. It is the
// backed-up form of images.Owner.
type Followed struct {
	Repository       string    `json:"repository"`
	Source           string    `json:"source"`
	URL              string    `json:"url"`
	SourceRepository string    `json:"sourceRepository"`
	Via              []string  `json:"via,omitempty"`
	Promoted         bool      `json:"promoted,omitempty"`
	Since            time.Time `json:"since,omitzero"`
}

// Entry is the backed-up form of a format.ListEntry, together with the name of its list.
type Entry struct {
	List      string           `json:"list"`
	Name      []byte           `json:"name"`
	Timestamp format.Timestamp `json:"timestamp"`
	Size      uint64           `json:"size,omitempty"`
	Value     []byte           `json:"value,omitempty"`
}

// Record is the backed-up form of a format.Record whose content is stored inline.
type Record struct {
	Name    string           `json:"name"`
	Mtime   format.Timestamp `json:"mtime"`
	Content []byte           `json:"content,omitempty"`
}

// LastPush returns when the tag was last pushed or, if the line has no push time, when it was last
// set. Do not call it for a deleted tag, whose States are empty.
func (t *Tag) LastPush() time.Time {
	if !t.Pushed.IsZero() {
		return t.Pushed
	}
	return t.States[0].Set
}

// Omitted names a blob that an incremental export leaves out, and the earlier export that
// contains the blob.
type Omitted struct {
	Digest digest.Digest `json:"digest"`
	Export Export        `json:"export"`
}

// Export identifies an export in messages to the user.
type Export struct {
	File   string    `json:"file"` // the export's file name, without the directory
	Moment time.Time `json:"moment"`
}

// Counts counts the contents of an export.
type Counts struct {
	Repositories int   `json:"repositories"`
	Manifests    int   `json:"manifests"`
	Tags         int   `json:"tags"`
	Blobs        int   `json:"blobs"` // blobs that were copied, rather than hard-linked
	Bytes        int64 `json:"bytes"` // total size of the copied blobs
	// Omitted counts the blobs that were left out because an earlier export has them.
	Omitted int `json:"omitted,omitempty"`
}
