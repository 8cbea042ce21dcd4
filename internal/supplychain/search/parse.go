package search

import (
	"cmp"
	"errors"
	"fmt"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"unicode"
)

// ErrQuery is wrapped by the errors for a text that a search cannot evaluate.
var ErrQuery = errors.New("the search cannot be understood")

// maxQueryBytes limits the text of a search.
const maxQueryBytes = 500

func queryError(format string, args ...any) error {
	return fmt.Errorf("%w: %s", ErrQuery, fmt.Sprintf(format, args...))
}

var (
	digestReference = regexp.MustCompile(`^(?:.*@)?sha\d+:([0-9a-f]+)$`)
	shortDigest     = regexp.MustCompile(`^[0-9a-f]{12,}$`)
	// advisory matches a vulnerability ID of the kinds that the scanners Grype and Trivy report,
	// such as a CVE or GHSA ID. The ID may stand alone or at the end of a URL.
	advisory = regexp.MustCompile(`^(?:https?://.*[/=])?(ghsa-[\w*-]+|(?:cve|go|rustsec|pysec|osv|mal|dsa|dla|usn|rhsa|elsa|alsa|rlsa|alas\w*|suse-su|temp)-[\d*][\w:*-]*)/?$`)
	// mavenCoordinates matches group:artifact[:packaging][:version[:scope]].
	mavenCoordinates = regexp.MustCompile(`^([a-z][\w.-]*):([a-z*][\w.*-]*)(?::[a-z]+)??(?::(\d[^:]*)(?::[a-z]+)?)?$`)
	packageURL       = regexp.MustCompile(`^pkg:/*([a-z][a-z0-9.+-]*)/([^?#]+)`)
	// nameAndVersion matches texts such as lodash:4.17.4 and log4j-core-2.14.1.jar.
	nameAndVersion = regexp.MustCompile(`^([^/]+?)[:-](v?\d+\.\d[^/]*?)(?:\.jar)?$`)
	versionStart   = regexp.MustCompile(`^v?[0-9]`)
	nameWord       = regexp.MustCompile(`^[\w.*/-]+$`) // a part of a repository's name or of a tag
	plainName      = regexp.MustCompile(`^[\w@.*/+-][\w.*/:+~-]*$`)
)

// ParseQuery parses the text of a search, ignoring case. Its errors wrap ErrQuery. In names and
// versions, * stands for any text. ParseQuery accepts a name, or a package with its versions:
//
//	log4j                     a part of a repository, tag, or package name
//	critical, high            the severity of a vulnerability, or a part of a name
//	shop/app:1.2              parts of a repository name and a tag, or of a package name
//	3f9a1c0de55b              at least 12 digits of a digest, or a part of a name
//	shop checkout 1.5         parts of a repository name and a tag, in any order
//	log4j-core 2.14           a version that is 2.14, or begins with 2.14 and a separator
//	log4j-core >=2.0, <2.15   a range of versions; see parseVersions
//
// It also accepts a list of the following identifiers, and then finds each of them:
//
//	CVE-2021-44228            the name of a vulnerability, or the URL of its advisory
//	sha256:3f9a               the start of a manifest's digest, with any text before an @ ignored
//	log4j-core@2.14           a package and its version
//	org.example:core:2.14     Maven coordinates
//	pkg:npm/lodash@4.17.4     a package URL
func ParseQuery(text string) (Query, error) {
	words := splitWords(text)
	if len(words) == 0 || len(text) > maxQueryBytes {
		return Query{}, queryError("it must have 1 to %d bytes; split a longer list into several searches", maxQueryBytes)
	}
	var q Query
	var others []string
	for _, word := range words {
		known, err := q.addIdentifier(word)
		if err != nil {
			return Query{}, err
		}
		if !known {
			others = append(others, word)
		}
	}
	switch {
	case len(words) == 1 && (len(others) == 1 || advisory.MatchString(words[0]) && !strings.Contains(words[0], "/")):
		// The query is a single word, so match it against all kinds of names. Do so even if the
		// word looks like a vulnerability ID, because a tag may be named after a vulnerability.
		return parseName(words[0]), nil
	case len(others) == 0:
		return q, nil
	case len(others) == len(words):
		return parseWords(words)
	case len(others) == len(words)-1 && others[0] != words[0] && len(q.packages) == 1 && len(q.packages[0].versions) == 0:
		// The first word is an identifier of a package without a version, such as pkg:npm/lodash.
		// Treat the remaining words as versions of that package.
		err := q.setVersions(&q.packages[0], others)
		return q, err
	}
	return Query{}, queryError("%q cannot be combined with a vulnerability, a digest, or a version of another package; search for each separately", others[0])
}

// prose holds the rules that rewrite the wording of security advisories, such as "prior to 2.15",
// into the syntax that splitWords and parseVersions expect, such as "<2.15".
var prose = []struct {
	pattern     *regexp.Regexp
	replacement string
}{
	{regexp.MustCompile(`\p{Cf}`), ""}, // invisible characters
	{regexp.MustCompile(`[\p{Pd}−]`), "-"},
	{regexp.MustCompile(`\p{Zs}`), " "},
	{regexp.MustCompile(`≤`), "<="},
	{regexp.MustCompile(`≥`), ">="},
	{regexp.MustCompile(`\bcve (\d{4}-)`), "cve-$1"},
	{regexp.MustCompile(`\s(?:and|or|\|\||versions?)\s`), " "},
	{regexp.MustCompile(`\s(?:before|prior to)\s`), " <"},
	{regexp.MustCompile(`\s(v?\d\S*)\s+(?:-|to|through)\s+(v?\d)`), " >=$1 <=$2"},
	// These rules translate Maven's intervals, such as [2.0,2.15).
	{regexp.MustCompile(`@([\[(])`), " $1"},
	{regexp.MustCompile(`\[(\d[\w.-]*)\s*,`), " >=$1 ,"},
	{regexp.MustCompile(`\((\d[\w.-]*)\s*,`), " >$1 ,"},
	{regexp.MustCompile(`,\s*(\d[\w.-]*)\]`), " <=$1"},
	{regexp.MustCompile(`,\s*(\d[\w.-]*)\)`), " <$1"},
	// These rules put a space before each comparison operator and remove the spaces after it, so
	// that the operator and its version form one word.
	{regexp.MustCompile(`@?([<>!~]=|[<>^]|={2,3})\s*`), " $1"},
	{regexp.MustCompile(`(^[^:]*[^\s<>=!~]|\s)=\s*`), "$1 ="},
}

// splitWords returns the words of a text, without the punctuation around them.
func splitWords(text string) (words []string) {
	text = strings.ToLower(text)
	for _, rule := range prose {
		text = rule.pattern.ReplaceAllString(text, rule.replacement)
	}
	for _, word := range strings.FieldsFunc(text, func(c rune) bool { return unicode.IsSpace(c) || c == ',' || c == ';' }) {
		word = strings.Trim(word, "\"'`“”‘’()[]")
		if sentenceEnd := strings.TrimRight(word, ".:)]"); advisory.MatchString(sentenceEnd) {
			word = sentenceEnd
		}
		if word != "" {
			words = append(words, word)
		}
	}
	return words
}

// addIdentifier adds a word to the query if the word has the form of a digest, a vulnerability ID,
// a package URL, or a package with a version. It reports whether the word has such a form.
func (q *Query) addIdentifier(word string) (known bool, err error) {
	if m := digestReference.FindStringSubmatch(word); m != nil {
		q.digests = append(q.digests, m[1])
		return true, nil
	}
	if m := advisory.FindStringSubmatch(word); m != nil {
		q.vulnerabilities = append(q.vulnerabilities, m[1])
		return true, nil
	}
	if m := packageURL.FindStringSubmatch(word); m != nil {
		return true, q.addPackageURL(m[1], m[2])
	}
	if m := mavenCoordinates.FindStringSubmatch(word); m != nil && m[3] != "" {
		return true, q.addPackage(m[1]+":"+m[2], m[3])
	}
	if strings.Contains(word, "://") || strings.HasPrefix(word, "cpe:2.3:") || strings.HasPrefix(word, "cpe:/") {
		return false, queryError("%q names no vulnerability; give the name of a vulnerability or a package", word)
	}
	// An @ separates the name from the version, unless it is the first character, as in the npm
	// package @types/node.
	if name, version, ok := strings.CutLast(word, "@"); ok && name != "" {
		return true, q.addPackage(name, version)
	}
	return false, nil
}

// namespacedTypes are the package URL types, such as npm, in which the namespace is a part of the
// package's name. In other types, such as deb and rpm, the namespace is a vendor, and SBOMs do not
// include the vendor in package names.
var namespacedTypes = []string{"composer", "github", "golang", "npm", "swift"}

// addPackageURL adds to the query the package that a package URL (pkg:KIND/LOCATION) names. The
// location has the form [NAMESPACE/]NAME[@VERSION].
func (q *Query) addPackageURL(kind, location string) error {
	if kind == "oci" || kind == "docker" {
		return queryError("a package URL of the type %s names an image; give REPOSITORY:TAG or a digest", kind)
	}
	location, err := url.PathUnescape(location)
	if err != nil {
		return queryError("the package URL is malformed: %v", err)
	}
	name := strings.ToLower(location)
	version := ""
	if at := strings.LastIndexByte(name, '@'); at > 0 {
		name, version = name[:at], name[at+1:]
	}
	name = strings.Trim(name, "/")
	switch {
	case kind == "maven":
		name = strings.Replace(name, "/", ":", 1)
	case !slices.Contains(namespacedTypes, kind):
		name = name[strings.LastIndexByte(name, '/')+1:]
	}
	err = q.addPackage(name, version)
	q.packages[len(q.packages)-1].isPython = kind == "pypi"
	return err
}

// addPackage adds a package with the given versions. Empty versions are ignored.
func (q *Query) addPackage(name string, versions ...string) error {
	if !plainName.MatchString(name) {
		q.ifEmpty = queryError("%q is not a known name, and may be in an unknown notation; the only wildcard is *", name)
	}
	p := packageQuery{name: name}
	if m := mavenCoordinates.FindStringSubmatch(name); m != nil {
		p.artifact = m[2]
	}
	err := q.setVersions(&p, slices.DeleteFunc(versions, func(version string) bool { return version == "" }))
	q.packages = append(q.packages, p)
	return err
}

// setVersions restricts p to the versions that the words describe.
func (q *Query) setVersions(p *packageQuery, words []string) (err error) {
	p.versions, err = parseVersions(words)
	if err != nil && len(words) == 1 {
		// The word is not a valid version or range. Treat it as a literal version anyway, because
		// some packages have versions such as "latest". The parse error is reported only if the
		// search finds nothing.
		p.versions = versionSet{{prefix: words[0]}}
		q.ifEmpty = err
		return nil
	}
	return err
}

// parseWords parses several words, which may be a package with its versions, or parts of names.
func parseWords(words []string) (Query, error) {
	q, err := parsePackage(words[0], words[1:])
	names := strings.FieldsFunc(strings.Join(words, " "), func(c rune) bool { return c == ' ' || c == ':' })
	if slices.ContainsFunc(names, func(word string) bool { return !nameWord.MatchString(word) }) {
		return q, err
	}
	if err != nil {
		q = Query{}
	}
	// An empty result must not pass for an all-clear if a range was not understood.
	q.ifEmpty = nil
	if i := slices.IndexFunc(words[1:], versionStart.MatchString); i >= 0 {
		_, q.ifEmpty = parseVersions(words[1+i:])
	}
	q.words = names
	return q, nil
}

func parsePackage(name string, versions []string) (q Query, err error) {
	if strings.ContainsAny(name[:1], "<>=") {
		return Query{}, queryError("give the name of a package before %q", name)
	}
	err = q.addPackage(name, versions...)
	return q, err
}

// parseName parses a query of a single word, which may name a repository, a tag, a package, a
// vulnerability, a severity, or a digest.
func parseName(word string) Query {
	q := Query{repository: word, tag: word}
	if word == "critical" || word == "high" {
		q.severity = word
	} else if !strings.Contains(word, "/") {
		q.vulnerabilities = []string{word}
	}
	_ = q.addPackage(word) // addPackage fails only for invalid versions, and none are passed.
	if colon := strings.LastIndexByte(word, ':'); colon > strings.LastIndexByte(word, '/') {
		q.tagRepository, q.tag = word[:colon], cmp.Or(word[colon+1:], "*")
		if !strings.Contains(q.tagRepository, ".") {
			// The word could be REPOSITORY:TAG or Maven's GROUP:ARTIFACT. A Maven group usually
			// contains a dot, and this word has none before the colon. So do not search for a
			// package named ARTIFACT.
			q.packages[0].artifact = ""
		}
	}
	if m := nameAndVersion.FindStringSubmatch(word); m != nil {
		q.packages = append(q.packages, packageQuery{name: m[1], versions: versionSet{{prefix: strings.TrimSuffix(m[2], ".x")}}})
	}
	if shortDigest.MatchString(word) {
		q.digests = []string{word}
	}
	return q
}
