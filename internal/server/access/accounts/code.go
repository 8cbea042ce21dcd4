package accounts

import (
	"regexp"
	"strings"
)

var (
	invisible = regexp.MustCompile(`\p{Cf}`)
	// lastCode matches the last word that has the form of the result of rand.Text.
	lastCode = regexp.MustCompile(`(?s)^.*[^A-Z0-9]([A-Z2-7]{26})[^A-Z0-9]`)
)

// FindCode returns the code of an invitation in pasted text, or "". The text may be the whole link,
// in any case, and with punctuation around it.
func FindCode(pasted string) string {
	text := strings.ToUpper(invisible.ReplaceAllString(pasted, ""))
	if match := lastCode.FindStringSubmatch(" " + strings.ReplaceAll(text, "%23", "#") + " "); match != nil {
		return match[1]
	}
	return ""
}
