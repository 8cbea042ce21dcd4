package images

import (
	"fmt"
	"slices"
	"strings"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/base/clip"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
)

// These are length limits, in bytes. According to the OCI distribution specification, many clients
// limit the host name and the repository name together to 255 bytes.
const (
	maxRepository = 255
	maxTag        = 128
)

// isTagName is equivalent to the pattern under "Pulling manifests" in the OCI distribution
// specification. Each deletion checks five long attached tags, for which that pattern is slow.
func isTagName(tag string) bool {
	for i, c := range []byte(tag) {
		switch {
		case 'a' <= c && c <= 'z', 'A' <= c && c <= 'Z', '0' <= c && c <= '9', c == '_':
		case i > 0 && (c == '.' || c == '-'):
		default:
			return false
		}
	}
	return tag != "" && len(tag) <= maxTag
}

// isRepositoryName is equivalent to the specification's pattern, which is slow because it needs
// backtracking.
func isRepositoryName(name string) bool {
	isAlphanumeric := func(r rune) bool { return ('a' <= r && r <= 'z') || ('0' <= r && r <= '9') }
	if name == "" || !isAlphanumeric(rune(name[0])) || !isAlphanumeric(rune(name[len(name)-1])) {
		return false
	}
	for separator := range strings.FieldsFuncSeq(name, isAlphanumeric) {
		isDashes := strings.Trim(separator, "-") == ""
		if !isDashes && !slices.Contains([]string{"/", ".", "_", "__"}, separator) {
			return false
		}
	}
	return true
}

// CheckRepository returns ErrNameInvalid for a name that the specification does not allow, or that
// is longer than 255 bytes.
func CheckRepository(name string) error {
	if len(name) > maxRepository {
		return fmt.Errorf("%w: the name has %d bytes, and the maximum is %d", ErrNameInvalid, len(name), maxRepository)
	}
	if !isRepositoryName(name) {
		return fmt.Errorf("%w: %q", ErrNameInvalid, name)
	}
	return nil
}

// CheckTag returns ErrTagInvalid for a tag that the specification does not allow.
func CheckTag(tag string) error {
	if strings.HasPrefix(tag, "//") { // The rest of a URL can hold a password.
		return fmt.Errorf("%w: write the image as REPOSITORY:TAG, not as a URL", ErrTagInvalid)
	}
	if !isTagName(tag) {
		return fmt.Errorf("%w: %q", ErrTagInvalid, clip.Text(tag, maxTag))
	}
	return nil
}

// CheckDigest returns ErrDigestInvalid for a malformed digest or an unsupported algorithm.
func CheckDigest(d digest.Digest) error {
	if err := db.ValidateDigest(d); err != nil {
		return fmt.Errorf("%w: %q: %w", ErrDigestInvalid, string(d), err)
	}
	return nil
}
