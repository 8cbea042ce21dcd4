package scanner

import (
	"cmp"
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"go.yaml.in/yaml/v3"
)

// trivyCache is the directory with Trivy's databases. Trivy replaces them in place, without a lock,
// and a scan that meets a partial Java database succeeds without its findings. The nil value stands
// for Grype, which fails in such cases.
type trivyCache struct {
	dir                          string
	skipsUpdate, skipsJavaUpdate bool
}

const javaDirectory = "java-db"

// findTrivyCache reads the user's settings in Trivy's order: the environment, and then the file.
func findTrivyCache() *trivyCache {
	var file struct {
		Cache struct{ Dir string }
		DB    struct {
			SkipUpdate     bool `yaml:"skip-update"`
			SkipJavaUpdate bool `yaml:"java-skip-update"`
		}
	}
	// Trivy itself reports an unreadable or invalid file.
	if content, err := os.ReadFile(os.Getenv("TRIVY_CONFIG")); err == nil {
		_ = yaml.Unmarshal(content, &file)
	}
	isSet := func(variable string, inFile bool) bool {
		value, _ := strconv.ParseBool(cmp.Or(os.Getenv(variable), strconv.FormatBool(inFile)))
		return value
	}
	caches, _ := os.UserCacheDir() // Without a home directory, Trivy uses the temporary one.
	dir := cmp.Or(os.Getenv("TRIVY_CACHE_DIR"), file.Cache.Dir, filepath.Join(cmp.Or(caches, os.TempDir()), "trivy"))
	absolute, _ := filepath.Abs(dir) // If this fails, so does the probe.
	return &trivyCache{
		dir:             cmp.Or(absolute, dir),
		skipsUpdate:     isSet("TRIVY_SKIP_DB_UPDATE", file.DB.SkipUpdate),
		skipsJavaUpdate: isSet("TRIVY_SKIP_JAVA_DB_UPDATE", file.DB.SkipJavaUpdate),
	}
}

// isUpdateDue reports whether a run with the user's settings would replace the vulnerability
// database.
func (c *trivyCache) isUpdateDue() bool {
	if c == nil || c.skipsUpdate {
		return false
	}
	var metadata struct{ NextUpdate time.Time }
	content, err := os.ReadFile(filepath.Join(c.dir, "db", "metadata.json"))
	return err == nil && json.Unmarshal(content, &metadata) == nil && time.Now().After(metadata.NextUpdate)
}

func (c *trivyCache) mayUpdateJava() bool { return c != nil && !c.skipsJavaUpdate }

// databaseFiles describes the files of the databases at one moment. A missing file is nil.
type databaseFiles []fs.FileInfo

func (c *trivyCache) files() (files databaseFiles) {
	if c == nil {
		return nil
	}
	for _, name := range []string{"db/trivy.db", "db/metadata.json", javaDirectory + "/trivy-java.db", javaDirectory + "/metadata.json"} {
		info, _ := os.Stat(filepath.Join(c.dir, name))
		files = append(files, info)
	}
	return files
}

func (f databaseFiles) equal(other databaseFiles) bool {
	return slices.EqualFunc(f, other, func(a, b fs.FileInfo) bool {
		if a == nil || b == nil {
			return a == b
		}
		return os.SameFile(a, b) && a.Size() == b.Size() && a.ModTime().Equal(b.ModTime())
	})
}

// linkWithoutJava creates a directory with links to everything but the Java database.
func (c *trivyCache) linkWithoutJava(dir string) error {
	if err := os.Mkdir(dir, 0o700); err != nil {
		return err
	}
	entries, err := os.ReadDir(c.dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	for _, e := range entries {
		if e.Name() == javaDirectory {
			continue
		}
		if err := os.Symlink(filepath.Join(c.dir, e.Name()), filepath.Join(dir, e.Name())); err != nil {
			return err
		}
	}
	return nil
}
