package auditsearch

import (
	"cmp"
	"regexp"
	"slices"
	"strings"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/tokens"
	"github.com/elliptics-registry/elliptics-registry/internal/server/trail"
)

var (
	secret  = regexp.MustCompile(`(?i)` + access.SecretPrefix + `\w+`)
	tokenID = regexp.MustCompile(`^[0-9a-f]{16}$`)
	// digestWord matches a digest, or enough of its beginning that ordinary words do not.
	digestWord = regexp.MustCompile(`^(?:(.*)@)?((?:sha\d+:[0-9a-f]+)|[0-9a-f]{7,})$`)
	// literal matches text that is the same in an event and in its record's JSON.
	literal = regexp.MustCompile(`[a-z0-9._/-]+`)
)

// WithoutSecrets replaces each secret of a token with the token's ID, and hides incomplete secrets.
func WithoutSecrets(search string) string {
	return secret.ReplaceAllStringFunc(search, func(s string) string {
		if id := tokens.IDOf(s); id != s {
			return id
		}
		return access.SecretPrefix + "…"
	})
}

// words are the words of a search, in lower case.
type words []word

type word struct {
	text string
	// If the word may name an image by its digest, digest is that part, and name precedes it.
	name, digest string
}

func parseWords(texts []string) (list words) {
	for i, text := range texts {
		isLabel := text == "token" && i+1 < len(texts) && tokenID.MatchString(texts[i+1]) // as a row prints it
		if isLabel {
			continue
		}
		// Rules write an issuer's group as group:ISSUER:NAME, and sign-ins omit the prefix.
		if group, ok := strings.CutPrefix(text, "group:"); ok && strings.Contains(group, ":") {
			text = group
		}
		w := word{text: text}
		if m := digestWord.FindStringSubmatch(text); m != nil {
			w.name, w.digest = m[1], m[2]
		}
		list = append(list, w)
	}
	return list
}

// vocabulary has the words that the text of an event can have although its record does not.
const vocabulary = "anonymous registry failed copied from as in on"

// hints returns texts that the JSON of every matching record has.
func (list words) hints() (hints [][]string) {
	for _, w := range list {
		for _, part := range literal.FindAllString(w.text, -1) {
			if !strings.Contains(vocabulary, part) {
				hints = append(hints, []string{part})
			}
		}
	}
	// The longest text probably rules out the most lines.
	slices.SortFunc(hints, func(a, b []string) int { return len(b[0]) - len(a[0]) })
	return hints
}

// match reports whether a record has all of the words.
func (list words) match(e trail.Entry) bool {
	return len(list) == 0 || list.areIn(e.Record, textOf(e))
}

// Matches applies a search to a record whose row is not that of the audit log. The caller omits the
// fields that its viewer may not see, and passes the row's texts.
func Matches(search string, r access.Record, texts ...string) bool {
	return parseWords(strings.Fields(strings.ToLower(search))).areIn(r, strings.ToLower(strings.Join(texts, " ")))
}

func (list words) areIn(r access.Record, text string) bool {
	for _, w := range list {
		if !mentions(r, text, w.text) && !w.isIDIn(r) && !w.isImageIn(r, text) {
			return false
		}
	}
	return true
}

// mentions reports whether the text of a record contains part. If part names a tag of the record's
// repository, the entire tag must match, so that app:1.2 does not find app:1.20.
func mentions(r access.Record, text, part string) bool {
	if !strings.Contains(text, part) {
		return false
	}
	repository, tag, _ := strings.Cut(part, ":")
	namesTag := len(r.Tags) > 0 && strings.HasSuffix(r.Repository, repository) && images.CheckTag(tag) == nil
	return !namesTag || slices.ContainsFunc(r.Tags, func(t string) bool { return strings.EqualFold(t, tag) })
}

// textOf returns what a row prints, and the record's other names, without the IDs.
func textOf(entry trail.Entry) string {
	e := EventOf(entry)
	parts := []string{e.Actor(), e.Client, e.Action, e.What, e.Rule, e.Reason, e.TokenName}
	parts = append(parts, entry.Repository, entry.For, entry.Team, entry.Source, entry.Environment, entry.Problem)
	for _, tag := range entry.Tags {
		parts = append(parts, entry.Repository+":"+tag)
	}
	if e.Denied {
		parts = append(parts, "denied:")
	}
	if e.Failed {
		parts = append(parts, "failed:")
	}
	if e.From != "" {
		parts = append(parts, "copied from", e.From)
	}
	if len(e.GroupsAdded) > 0 {
		parts = append(append(parts, "added"), e.GroupsAdded...)
	}
	if len(e.GroupsRemoved) > 0 {
		parts = append(append(parts, "removed"), e.GroupsRemoved...)
	}
	if e.Machine != "" {
		parts = append(parts, "on", e.Machine)
	}
	return strings.ToLower(strings.Join(parts, " "))
}

// isIDIn reports whether the word names the record's token, credential, or request. It must be the
// entire ID, because short words, such as "add", would match parts of random IDs.
func (w word) isIDIn(r access.Record) bool {
	id := cmp.Or(access.TokenID(w.text), w.text)
	return id == r.Token || id == access.TokenID(r.Credential) || strings.EqualFold(w.text, r.Credential) || strings.EqualFold(w.text, r.Request)
}

// isImageIn reports whether the word names the record's digest, with or without an image's name.
func (w word) isImageIn(r access.Record, text string) bool {
	_, encoded, _ := strings.Cut(string(r.Digest), ":")
	hasDigest := strings.HasPrefix(string(r.Digest), w.digest) || strings.HasPrefix(encoded, w.digest)
	return w.digest != "" && hasDigest && mentions(r, text, w.name)
}
