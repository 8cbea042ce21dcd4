package web

import (
	"maps"
	"net/url"
	"path"
	"slices"
	"strconv"
	"strings"

	"github.com/elliptics-registry/elliptics-registry/internal/formats/rootfs"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/route"
)

// Location selects the paths that a page of files shows. Paths are escaped by escapePath.
type Location struct {
	Path   string `json:"path"`             // the directory or the file, with symbolic links resolved
	Search string `json:"search,omitempty"` // the filter
	Route  string `json:"-"`                // the page without its query, relative to /ui/

	name      string // like Path, but not escaped
	directory string // name, or its parent if it is a file, with a trailing slash
	isFile    bool
	words     []string // those of Search
	query     url.Values
}

func requestedLocation(r *route.Request) (Location, error) {
	name, err := strconv.Unquote(`"` + r.Query("path") + `"`)
	if err != nil {
		return Location{}, route.BadRequest("The path has an invalid escape. Write it as the list of files does.")
	}
	l := Location{Search: strings.TrimSpace(r.Query("q")), Route: strings.TrimPrefix(r.URL.EscapedPath(), "/ui/"), query: r.URL.Query()}
	l.moveTo(path.Clean("/"+name), false)
	l.words, err = searchWords(l.Search)
	return l, err
}

func (l *Location) moveTo(name string, isFile bool) {
	l.Path = escapePath(name)
	l.name = name
	l.isFile = isFile
	if isFile {
		name = path.Dir(name)
	}
	l.directory = strings.TrimSuffix(name, "/") + "/"
}

// resolve follows the symbolic links in the requested path. It fails if no image has the path.
func (l *Location) resolve(images []*rootfs.FS) error {
	hasDirectory := func(fs *rootfs.FS) bool {
		f := fs.Find(l.name)
		return l.name == "/" || (f != nil && f.Type == rootfs.Directory)
	}
	// A comparison links to the directories whose deleted files have grown.
	hadDirectory := func(fs *rootfs.FS) bool {
		return len(images) > 1 && slices.ContainsFunc(fs.Hidden, func(h rootfs.Hidden) bool { return strings.HasPrefix(h.Path, l.directory) })
	}
	if slices.ContainsFunc(images, hasDirectory) || slices.ContainsFunc(images, hadDirectory) {
		return nil
	}
	for _, fs := range slices.Backward(images) {
		name, ok := fs.Resolve(l.name)
		if ok && name == "/" {
			l.moveTo(name, false)
			return nil
		}
		if !ok || fs.Find(name) == nil {
			name = l.name // A link without a target shows itself.
		}
		if f := fs.Find(name); f != nil {
			l.moveTo(name, f.Type != rootfs.Directory)
			return nil
		}
	}
	return route.NotFound("There is no such file or directory.")
}

// selects reports whether a path lies in the location, and passes the filter. Each word of the
// filter must be a part of the file's name or, if the word has a slash, of its path. A * in a
// word matches any characters, and a word that begins with "*." must also match the end.
func (l *Location) selects(name string) bool {
	if !strings.HasPrefix(name, l.directory) || (l.isFile && name != l.name) {
		return false
	}
	for _, word := range l.words {
		text := name
		if !strings.Contains(word, "/") {
			text = name[strings.LastIndexByte(name, '/')+1:]
		}
		text = strings.ToLower(text)
		if ending := word[strings.LastIndexByte(word, '*')+1:]; strings.HasPrefix(word, "*.") && !strings.HasSuffix(text, ending) {
			return false
		}
		if !containsPattern(text, word) {
			return false
		}
	}
	return true
}

// containsPattern is like strings.Contains, but a * in the pattern matches any characters.
func containsPattern(text, pattern string) bool {
	for part := range strings.SplitSeq(pattern, "*") {
		_, after, isFound := strings.Cut(text, part)
		if !isFound {
			return false
		}
		text = after
	}
	return true
}

// child returns the path of the directory's entry that is, or contains, the named file.
func (l *Location) child(name string) string {
	first, _, _ := strings.Cut(name[len(l.directory):], "/")
	return name[:len(l.directory)+len(first)]
}

// Trail returns the paths of the nearest directories that lead to the location, without the root.
func (l *Location) Trail() (trail []string) {
	const maxTrail = 20
	for name := l.Path; name != "/" && len(trail) < maxTrail; name = path.Dir(name) {
		trail = append([]string{name}, trail...)
	}
	return trail
}

// PathLink returns the address of the same page for another path, without the filter.
func (l *Location) PathLink(name string) string {
	query := maps.Clone(l.query)
	query.Set("path", name)
	query.Del("q")
	return pageQuery(query, 1)
}

// FilterAllLink returns the address of the same page and filter for the root directory.
func (l *Location) FilterAllLink() string {
	query := maps.Clone(l.query)
	query.Del("path")
	return pageQuery(query, 1)
}

// PlatformLink returns the address of the same page for another platform.
func (l *Location) PlatformLink(platform string) string {
	query := maps.Clone(l.query)
	query.Set("platform", platform)
	return pageQuery(query, 1)
}

// FilterFields returns the query parameters that the form of the filter keeps.
func (l *Location) FilterFields() map[string]string {
	fields := make(map[string]string)
	for _, name := range []string{"from", "to", "repository", "platform", "path", "n"} {
		if value := l.query.Get(name); value != "" {
			fields[name] = value
		}
	}
	return fields
}
