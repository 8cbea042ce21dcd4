package api

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// A user name cannot impersonate the registry itself in a tag's history.
func TestAuthor(t *testing.T) {
	for user, want := range map[string]string{"": "", "anna": "anna", "(review)": `"(review)"`, "a (b)": "a (b)"} {
		require.Equal(t, want, Grant{User: user}.author())
	}
}
