package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"golang.org/x/crypto/bcrypt"
)

func readFile(t *testing.T, path string) string {
	t.Helper()
	content, err := os.ReadFile(path)
	require.NoError(t, err)
	return string(content)
}

// writeFile writes a file that only its owner can read, and returns its path.
func writeFile(t *testing.T, path, content string) string {
	t.Helper()
	require.NoError(t, os.WriteFile(path, []byte(content), 0o600))
	return path
}

// tempFile is like writeFile, in a new directory.
func tempFile(t *testing.T, name, content string) string {
	t.Helper()
	return writeFile(t, filepath.Join(t.TempDir(), name), content)
}

// editFile replaces the first occurrence of old, which must exist.
func editFile(t *testing.T, path, old, replacement string) {
	t.Helper()
	text := readFile(t, path)
	require.Contains(t, text, old)
	writeFile(t, path, strings.Replace(text, old, replacement, 1))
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
