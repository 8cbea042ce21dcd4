package v1

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/url"
	"path"
	"strings"
)

// Repositories lists all repositories, sorted by the paths of their directories.
func (s *Store) Repositories(ctx context.Context) ([]Repository, error) {
	namespaces, err := s.dirs(ctx, RepositoriesDir)
	if errors.Is(err, ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	var list []Repository
	for _, ns := range namespaces {
		dirs, err := s.dirs(ctx, ns)
		if err != nil {
			return nil, err
		}
		for _, dir := range dirs {
			repo, err := repositoryOf(dir)
			if err != nil {
				return nil, Damage("repository", "%w", err)
			}
			list = append(list, repo)
		}
	}
	return list, nil
}

// dirs lists the subdirectories of a directory.
func (s *Store) dirs(ctx context.Context, dir string) ([]string, error) {
	list, err := s.List(ctx, dir)
	if err != nil {
		return nil, err
	}
	dirs := list[:0]
	for _, p := range list {
		info, err := s.Stat(ctx, p)
		if errors.Is(err, ErrNotExist) {
			continue // removed concurrently
		}
		if err != nil {
			return nil, err
		}
		if info.Dir {
			dirs = append(dirs, p)
		}
	}
	return dirs, nil
}

// Tags lists the tags of a repository. For each tag, the old registry stores the file tag_<TAG> and
// an additional file tag<TAG>_json. If TAG starts with an underscore, the additional file's name
// also begins with "tag_", and so looks like a tag. Tags recognizes such a file by its content, a
// JSON object, and skips it.
func (s *Store) Tags(ctx context.Context, r Repository) ([]string, error) {
	list, err := s.List(ctx, r.dir())
	if err != nil {
		return nil, err
	}
	var tags []string
	for _, p := range list {
		quoted, ok := strings.CutPrefix(path.Base(p), tagPrefix)
		if !ok {
			continue
		}
		if strings.HasSuffix(quoted, "_json") {
			if b, err := s.description(ctx, p); err == nil && bytes.HasPrefix(bytes.TrimSpace(b), []byte("{")) {
				continue
			}
		}
		tag, err := url.QueryUnescape(quoted)
		if err != nil {
			return nil, Damage("repository "+r.String(), "%s is not the file of a tag: %w", p, err)
		}
		tags = append(tags, tag)
	}
	return tags, nil
}

// Tag returns the id of the image that a tag refers to.
func (s *Store) Tag(ctx context.Context, r Repository, tag string) (string, error) {
	b, err := s.description(ctx, r.tagPath(tag))
	if errors.Is(err, ErrNotExist) {
		return "", Damage("repository "+r.String(), "the old registry has no tag %s of it", tag)
	}
	if err != nil {
		return "", err
	}
	// The old registry stored the plain id; other tools stored a JSON string.
	id := strings.Trim(string(bytes.TrimSpace(b)), `"`)
	if !idPattern.MatchString(id) {
		return "", Damage(fmt.Sprintf("tag %s:%s", r, tag), "it names %.80q, which is not the id of an image", id)
	}
	return id, nil
}

// Private reports whether the old registry restricted access to the repository.
func (s *Store) Private(ctx context.Context, r Repository) (bool, error) {
	return s.Exists(ctx, r.privatePath())
}
