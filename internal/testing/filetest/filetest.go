// Package filetest reads and writes files for tests. Any error fails the test.
package filetest

import (
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"
)

// Read returns the content of a file.
func Read(t testing.TB, path string) string {
	t.Helper()
	content, err := os.ReadFile(path)
	require.NoError(t, err)
	return string(content)
}

// Write writes a file with mode 0600, and returns its path.
func Write[T string | []byte](t testing.TB, path string, content T) string {
	t.Helper()
	require.NoError(t, os.WriteFile(path, []byte(content), 0o600))
	return path
}

// Temp is like Write, but creates the file in a new temporary directory.
func Temp[T string | []byte](t testing.TB, name string, content T) string {
	t.Helper()
	return Write(t, filepath.Join(t.TempDir(), name), content)
}

// Script is like Temp, but writes an executable shell script.
func Script(t testing.TB, name, commands string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), name)
	// A child process that was forked during the write would keep the file open, and running it
	// would fail.
	syscall.ForkLock.RLock()
	defer syscall.ForkLock.RUnlock()
	require.NoError(t, os.WriteFile(path, []byte("#!/bin/sh\n"+commands), 0o700))
	return path
}
