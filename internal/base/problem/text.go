package problem

import (
	"fmt"
	"strings"
	"time"

	"github.com/dustin/go-humanize"
)

// Elapsed returns the time between t and now in words, such as "3 days".
func Elapsed(t time.Time) string { return strings.TrimSpace(humanize.RelTime(t, time.Now(), "", "")) }

// Examples joins the first few items of a list.
func Examples(items []string) string {
	const shown = 5
	if len(items) > shown {
		return fmt.Sprintf("%s; and %d more", strings.Join(items[:shown], "; "), len(items)-shown)
	}
	return strings.Join(items, "; ")
}
