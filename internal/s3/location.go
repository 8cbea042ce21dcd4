package s3

import (
	"errors"
	"fmt"
	"net/url"
	"regexp"
	"strings"
)

// Location is a prefix in a bucket.
type Location struct {
	Bucket string
	Prefix string // without a slash at either end; empty for the whole bucket
}

// IsURL reports whether s begins with s3://, in any case. It does not validate the rest.
func IsURL(s string) bool { return strings.HasPrefix(strings.ToLower(s), "s3://") }

var bucketName = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._-]{1,61}[A-Za-z0-9]$`)

// ParseURL parses s3://BUCKET or s3://BUCKET/PREFIX. Its errors do not quote s, because s may
// contain a misplaced secret.
func ParseURL(s string) (Location, error) {
	if !IsURL(s) {
		return Location{}, errors.New("expected s3://BUCKET or s3://BUCKET/PREFIX; the server's address is the endpoint, which is a separate setting")
	}
	bucket, prefix, _ := strings.Cut(strings.TrimRight(s[len("s3://"):], "/"), "/")
	if !bucketName.MatchString(bucket) {
		return Location{}, errors.New("invalid bucket name; expected s3://BUCKET/PREFIX, without a port or credentials")
	}
	for part := range strings.SplitSeq(prefix, "/") {
		if part == "" && prefix != "" || part == "." || part == ".." || strings.ContainsFunc(part, isUnsafe) {
			return Location{}, errors.New(`invalid prefix; remove empty parts, dots as parts, spaces, and the characters ?, #, and \`)
		}
	}
	return Location{bucket, prefix}, nil
}

func isUnsafe(r rune) bool { return r <= ' ' || strings.ContainsRune("?#\\\x7f\uFFFD", r) }

func (l Location) String() string { return strings.TrimSuffix("s3://"+l.Bucket+"/"+l.Prefix, "/") }

// key returns the key in the bucket for a key that is relative to the prefix.
func (l Location) key(relative string) string {
	if l.Prefix == "" {
		return relative
	}
	return l.Prefix + "/" + relative
}

// ParseEndpoint parses the address of an S3 server, such as https://s3.example.com. Its errors
// quote only the scheme and the host, because the rest of s may contain credentials.
func ParseEndpoint(s string) (*url.URL, error) {
	u, err := url.Parse(strings.TrimRight(s, "/"))
	if err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Hostname() == "" {
		return nil, errors.New("expected a URL such as https://s3.example.com")
	}
	if u.User != nil || u.Path != "" || u.RawQuery != "" || u.Fragment != "" {
		return nil, fmt.Errorf("expected only %s://%s, without credentials, a bucket, or a path", u.Scheme, u.Host)
	}
	return u, nil
}
