package images_test

import (
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
)

func TestCheckTag(t *testing.T) {
	require.NotContains(t, images.CheckTag("//admin:s3cr3t").Error(), "s3cr3t", "an image was given as a URL")
	for _, valid := range []string{"a", "_", "V1.0-rc_1", strings.Repeat("a", 128)} {
		require.NoError(t, images.CheckTag(valid), valid)
	}
	for _, invalid := range []string{"", ".a", "-a", "a/b", "a\n", "é", strings.Repeat("a", 129)} {
		require.ErrorIs(t, images.CheckTag(invalid), images.ErrTagInvalid, invalid)
	}
}

func TestTagsFollowTheSpecification(t *testing.T) {
	specified := regexp.MustCompile(`^[a-zA-Z0-9_][a-zA-Z0-9._-]{0,127}$`)
	for b := range 256 {
		other := string([]byte{byte(b)})
		for _, tag := range []string{other, other + "a", "a" + other, "a" + other + "a"} {
			require.Equal(t, specified.MatchString(tag), images.CheckTag(tag) == nil, "%q", tag)
		}
	}
}

func TestRepositoryNamesFollowTheSpecification(t *testing.T) {
	specified := regexp.MustCompile(`^[a-z0-9]+((\.|_|__|-+)[a-z0-9]+)*(/[a-z0-9]+((\.|_|__|-+)[a-z0-9]+)*)*$`)
	var extend func(name string)
	extend = func(name string) {
		require.Equal(t, specified.MatchString(name), images.CheckRepository(name) == nil, "%q", name)
		if len(name) < 6 {
			for _, next := range "a._-/" {
				extend(name + string(next))
			}
		}
	}
	extend("")
	for b := range 256 {
		other := string([]byte{byte(b)})
		extend(other + "abcde")
		extend("ab" + other + "cde")
		extend("abcde" + other)
	}
}
