package distpath

import (
	"path"
	"regexp"
	"strconv"
	"strings"
)

// The files of an upload, which Distribution keeps as a directory:
//
//	…/_uploads/<id>/startedat
//	…/_uploads/<id>/data
//	…/_uploads/<id>/hashstates/<algorithm>/<offset>
//	…/_uploads/<id>/verified-<id of the copy>
const (
	StartedAt  = "startedat"
	HashStates = "hashstates"
)

// Upload is the parsed path of an upload's directory, or of a file in that directory.
type Upload struct {
	Session string // …/_uploads/<id>
	Rest    string // path below Session without leading slash; "" for the upload itself
}

// ParseUpload parses the path of an upload's directory, or of a file in that directory. For other
// paths, ok is false.
func ParseUpload(path string) (u Upload, ok bool) {
	const sep = "/" + Uploads + "/"
	i := strings.Index(path, "/_") // A later component, such as a tag, may have the same name.
	if i < 0 || !strings.HasPrefix(path[i:], sep) {
		return u, false
	}
	id, rest, _ := strings.Cut(path[i+len(sep):], "/")
	return Upload{Session: path[:i+len(sep)] + id, Rest: rest}, true
}

// IsUpload reports whether a path names an upload's directory, as opposed to a file inside it.
func IsUpload(path string) bool {
	u, ok := ParseUpload(path)
	return ok && u.Rest == ""
}

// HashState parses u.Rest as hashstates/<algorithm>/<offset>. In such a file, Distribution saves
// the state of the upload's hash after offset bytes.
func (u Upload) HashState() (algorithm string, offset int64, ok bool) {
	rest, found := strings.CutPrefix(u.Rest, HashStates+"/")
	if !found {
		return "", 0, false
	}
	algorithm, off, found := strings.Cut(rest, "/")
	if !found {
		return "", 0, false
	}
	offset, err := strconv.ParseInt(off, 10, 64)
	return algorithm, offset, err == nil && offset >= 0
}

// VerifiedCopy parses u.Rest as verified-<id>, and returns the data of the separate upload with
// that ID. Since 3.2.0, Distribution copies a resumed upload there before it moves it.
func (u Upload) VerifiedCopy() (data Upload, ok bool) {
	id, ok := strings.CutPrefix(u.Rest, "verified-")
	if !ok || !uuidPattern.MatchString(id) {
		return Upload{}, false
	}
	return Upload{Session: path.Join(path.Dir(u.Session), id), Rest: Data}, true
}

var uuidPattern = regexp.MustCompile(`^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$`)
