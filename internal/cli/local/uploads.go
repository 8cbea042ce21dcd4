package local

import (
	"fmt"
	"io"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
)

// maxUnfinished limits the number of unfinished uploads that are listed.
const maxUnfinished = 10

// PrintUnfinished lists unfinished uploads, oldest first.
func PrintUnfinished(w io.Writer, list []gc.UnfinishedUpload) {
	if len(list) == 0 {
		return
	}
	bytes := int64(0)
	for _, u := range list {
		bytes += u.Bytes
	}
	fmt.Fprintf(w, "unfinished uploads: %d, %s\n", len(list), cli.Size(bytes))
	for i, u := range list {
		if i == maxUnfinished {
			fmt.Fprintf(w, "  and %d more\n", len(list)-i)
			return
		}
		fmt.Fprintf(w, "  %s in %s, expires %s\n", cli.Size(u.Bytes), u.Repository, u.Expires.Format(time.RFC3339))
	}
}
