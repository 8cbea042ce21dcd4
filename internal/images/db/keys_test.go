package db

import (
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"
)

func TestValidateDigestAgreesWithTheLibrary(t *testing.T) {
	valid := string(digest.FromString("content"))
	cases := []string{"", "sha256:", valid, valid[:len(valid)-1], valid + "0", valid + "\n", strings.ToUpper(valid), string(digest.SHA512.FromString("content"))}
	for i := range len(valid) {
		for b := range 256 {
			cases = append(cases, valid[:i]+string([]byte{byte(b)})+valid[i+1:])
		}
	}
	for _, c := range cases {
		require.ErrorIs(t, ValidateDigest(digest.Digest(c)), digest.Digest(c).Validate(), "%q", c)
	}
}
