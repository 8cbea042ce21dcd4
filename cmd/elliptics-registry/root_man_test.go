package main

import (
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
)

func TestManPagesShowWhatTheHelpShows(t *testing.T) {
	dir := t.TempDir()
	clitest.MustRun(t, "man", dir)
	page := func(name string) string { return filetest.Read(t, filepath.Join(dir, "elliptics-registry-"+name+".1")) }

	assert.Regexp(t, `\n\.EX\n  letsencrypt       obtain .*\n  self-signed       create `, page("init"), "a table keeps its columns")
	assert.Contains(t, page("serve"), `\fB--bucket URL\fP`)
	assert.NotContains(t, page("serve"), `=""`)
	assert.Contains(t, page("elliptics-read"), `\fB--checker groups\fP`, "inherited flags are listed")
	assert.Contains(t, page("fsck"), "elliptics-registry fsck [flags]", "a rare command has its page")
}
