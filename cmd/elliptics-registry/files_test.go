package main

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"golang.org/x/crypto/bcrypt"

	"github.com/elliptics-registry/elliptics-registry/internal/base/filetest"
)

// editFile replaces the first occurrence of old, which must exist.
func editFile(t *testing.T, path, old, replacement string) {
	t.Helper()
	text := filetest.Read(t, path)
	require.Contains(t, text, old)
	filetest.Write(t, path, strings.Replace(text, old, replacement, 1))
}

// usersWith returns the text of an htpasswd file in which all users have the same password.
func usersWith(t *testing.T, password string, users ...string) (text string) {
	hash, err := bcrypt.GenerateFromPassword([]byte(password), bcrypt.MinCost)
	require.NoError(t, err)
	for _, user := range users {
		text += user + ":" + string(hash) + "\n"
	}
	return text
}
