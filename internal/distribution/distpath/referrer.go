package distpath

import (
	"crypto/sha256"
	"fmt"
	"path"
	"strings"
)

// Referrers returns the directory of a repository's referrer records.
func Referrers(repository string) string {
	return path.Join(Repositories, repository, Manifests, "_referrers")
}

// ReferrerRecord returns the path of the file that lists a manifest as a referrer of its subject.
func ReferrerRecord(repository string, subject Digest, artifactType string, referrer Digest) string {
	bucket := fmt.Sprintf("%x", sha256.Sum256([]byte(artifactType)))
	return path.Join(Referrers(repository), subject.Algorithm, subject.Hex, bucket, referrer.Algorithm+"_"+referrer.Hex)
}

// ParseReferrerRecord returns the repository and the referrer in a result of ReferrerRecord.
func ParseReferrerRecord(p string) (repository string, referrer Digest, ok bool) {
	repository, _, _ = strings.Cut(strings.TrimPrefix(p, Repositories+"/"), "/_")
	referrer, ok = ParseDigest(strings.Replace(path.Base(p), "_", ":", 1))
	return repository, referrer, ok && strings.HasPrefix(p, Referrers(repository)+"/")
}
