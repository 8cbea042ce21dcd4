package api

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// No user passes for this program in the history of a tag.
func TestAuthor(t *testing.T) {
	for user, want := range map[string]string{"": "", "anna": "anna", "(review)": `"(review)"`, "a (b)": "a (b)"} {
		require.Equal(t, want, Grant{User: user}.author())
	}
}
