package config

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/elliptics-registry/elliptics-registry/internal/config/suggest"
)

// patternMarks lists the characters that make a name a glob pattern.
const patternMarks = `*?[]{}\`

var actions = []string{"pull", "push", "mount", "delete", "vulnerability"} // the actions of notification events

// checkIgnored checks the event filters of a notification endpoint. It reports actions and media
// types that no event can have, and patterns that select less or more than they appear to.
func (d *decoder) checkIgnored(key string, e *Endpoint) {
	for _, a := range e.Ignore.Actions {
		if !slices.Contains(actions, a) {
			d.tolerate(key+"ignore.actions", fmt.Sprintf("bad value %q: no event has this action%s", a, suggest.DidYouMean(a, actions)))
		}
	}
	d.emptyMeansAll(key+"repositories", e.Repositories)
	d.emptyMeansAll(key+"tags", e.Tags)
	for _, pattern := range e.Tags {
		if attachedPattern.MatchString(pattern) {
			d.warn(key+"tags", pattern+" does not select signatures or other attached tags")
		}
	}
	d.checkMediaTypes(key+"ignoredmediatypes", e.IgnoredMediaTypes)
	d.checkMediaTypes(key+"ignore.mediatypes", e.Ignore.MediaTypes)
}

// checkProblemsEndpoint refuses the settings that would let an operator expect events too.
func (d *decoder) checkProblemsEndpoint(key string, e *Endpoint) {
	if !e.Problems {
		return
	}
	if e.Format != "chat" && e.Format != "cloudevents" {
		d.refuse(key+"problems", `Distribution's format has no problems; add "format: chat" or "format: cloudevents"`)
	}
	for _, filter := range []string{"repositories", "tags", "ignore", "ignoredmediatypes"} {
		if d.given(key + filter) {
			d.refuse(key+filter, "an endpoint with problems gets no events; remove this filter, and add a second endpoint for events")
		}
	}
}

func (d *decoder) checkMediaTypes(key string, types []string) {
	for _, t := range types {
		if !strings.Contains(t, "/") || strings.ContainsAny(t, "*;") {
			d.tolerate(key, fmt.Sprintf("bad value %q: expected a whole media type, such as application/octet-stream", t))
		}
	}
}

// begins matches the source text of a regular expression that starts with ^. Its first group
// captures the literal characters after the ^. Its second group captures the quantifier that
// follows them, if any.
var begins = regexp.MustCompile(`^\^([A-Za-z0-9:/]+)([?*{+]?)`)

// checkValidation reports filters in the validation section that cannot match any layer URL or
// platform.
func (d *decoder) checkValidation(v *Validation) {
	d.checkURLs("validation.manifests.urls.allow", v.Manifests.URLs.Allow)
	d.checkURLs("validation.manifests.urls.deny", v.Manifests.URLs.Deny)
	indexes := &v.Manifests.Indexes
	for i, p := range indexes.PlatformList {
		key := fmt.Sprintf("validation.manifests.indexes.platformlist[%d]", i)
		if right := machines[p.Architecture]; right != "" {
			d.tolerate(key, fmt.Sprintf("no image has the architecture %s; write %s", p.Architecture, right))
			continue
		}
		d.checkPlatform(key, p.OS, p.Architecture)
	}
}

func (d *decoder) checkURLs(key string, expressions []string) {
	for _, expression := range expressions {
		text := begins.FindStringSubmatch(expression)
		if text == nil || strings.Contains(expression, "|") {
			continue
		}
		literal := text[1]
		// Drop the last character if a quantifier follows it, because it may then be optional. For
		// example, the expression "^https?" requires only "http".
		if text[2] != "" {
			literal = literal[:len(literal)-1]
		}
		if !strings.HasPrefix(literal, "http") && !strings.HasPrefix("http", literal) {
			d.tolerate(key, fmt.Sprintf("bad value %q: addresses begin with http:// or https://", expression))
		}
	}
}

// machines maps architecture names printed by uname to their OCI names.
var machines = map[string]string{"x86_64": "amd64", "aarch64": "arm64"}

var (
	systems    = strings.Fields("aix android darwin dragonfly freebsd illumos ios js linux netbsd openbsd plan9 solaris wasi wasip1 windows")
	processors = strings.Fields("386 amd64 arm arm64 loong64 mips mips64 mips64le mipsle ppc64 ppc64le riscv64 s390x wasm")
)

// checkPlatform reports a misspelled operating system or architecture, which would match no image.
func (d *decoder) checkPlatform(key, system, processor string) {
	check := func(part string, known []string) {
		right, slip := strings.ToLower(part), false
		if !slices.Contains(known, right) {
			right, slip = suggest.Slip(part, known)
		}
		if slip || right != part && right != "" {
			d.tolerate(key, fmt.Sprintf("no image is for %s; did you mean %s?", part, right))
		}
	}
	check(system, systems)
	check(processor, processors)
}
