package rootfs

import (
	"archive/tar"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/seedtest"
)

func link(name, target string) item {
	return item{Header: tar.Header{Name: name, Typeflag: tar.TypeLink, Linkname: target}}
}

func symlink(name, target string) item {
	return item{Header: tar.Header{Name: name, Typeflag: tar.TypeSymlink, Linkname: target}}
}

type image = [][]item

func tryMerge(t *testing.T, layers image) (*FS, error) {
	var listed []Layer
	for _, items := range layers {
		layer, err := read(t.Context(), archive(t, items...))
		require.NoError(t, err)
		listed = append(listed, layer)
	}
	return Merge(t.Context(), listed, testLimits)
}

func merge(t *testing.T, layers image) *FS {
	fs, err := tryMerge(t, layers)
	require.NoError(t, err)
	return fs
}

func growthOf(c *Comparison) (bytes int64) {
	for _, change := range c.Changes {
		bytes += change.Growth()
	}
	for _, change := range c.Hidden {
		bytes += change.Growth()
	}
	return bytes
}

// The two images share some of their random layers, and the expected size is that of the archives.
func TestDifferencesAddUp(t *testing.T) {
	seedtest.Run(t, "seed", 0, 100, func(t *testing.T, seed uint64) {
		build := func(variant uint64) (*FS, int64) {
			m := &model{names: make(map[string]modelName)}
			var layers image
			for i := range 4 {
				layers = append(layers, m.addLayer(rand.New(rand.NewPCG(seed, uint64(i)+variant*(seed>>i&1))), i))
			}
			return merge(t, layers), m.written
		}
		from, fromSize := build(0)
		to, toSize := build(100)
		require.Equal(t, toSize-fromSize, growthOf(Compare(from, to)))
		require.Equal(t, fromSize-toSize, growthOf(Compare(to, from)))
		require.Equal(t, new(Comparison), Compare(to, to))
	})
}

func TestComparisons(t *testing.T) {
	capable := file("ping", "x")
	capable.PAXRecords = map[string]string{"SCHILY.xattr.security.capability": "\x01\x00\x00\x02"}
	remove := []item{file(".wh.d", "")}
	for name, c := range map[string]struct {
		from, to image
		want     []string
	}{
		"a capability":          {image{{file("ping", "x")}}, image{{capable}}, []string{"/ping 0 [capabilities]"}},
		"a further hard link":   {image{{file("model", "1234")}}, image{{file("current", "1234"), link("model", "current")}}, []string{"/current 0 []"}},
		"a removed oldest name": {image{{file("a", "1234"), link("b", "a")}}, image{{file("b", "1234")}}, []string{"/a 0 []"}},
		"reordered links":       {image{{file("a", "1234"), link("b", "a")}}, image{{file("b", "1234"), link("a", "b")}}, nil},
		"reordered and grown": {
			image{{file("a", "1234"), link("b", "a")}}, image{{file("b", "12345"), link("a", "b")}}, []string{"/a 1 [content]", "/b 0 [content]"},
		},
		"a copy becomes a link":  {image{{file("a", "12"), file("b", "12")}}, image{{file("a", "12"), link("b", "a")}}, []string{"/b -2 [link]"}},
		"a deleted dump":         {image{{file("d/a", "1")}, remove}, image{{file("d/a", "1"), file("d/dump", "123")}, remove}, []string{"hidden /d/dump 3"}},
		"other deleted content":  {image{{file("d/a", "1")}, remove}, image{{file("d/a", "2")}, remove}, []string{"hidden /d/a 0"}},
		"a deleted hard link":    {image{{file("d/a", "1")}, remove}, image{{file("d/a", "1"), link("d/b", "d/a")}, remove}, nil},
		"a file written twice":   {image{{file("a", "12")}}, image{{file("a", "12")}, {file("a", "12")}}, []string{"hidden /a 2"}},
		"a whiteout has content": {image{}, image{{file(".wh.a", "12")}}, []string{"hidden /.wh.a 2"}},
	} {
		comparison := Compare(merge(t, c.from), merge(t, c.to))
		var got []string
		for _, change := range comparison.Changes {
			got = append(got, fmt.Sprint(change.Path(), " ", change.Growth(), change.Aspects()))
		}
		for _, change := range comparison.Hidden {
			got = append(got, fmt.Sprint("hidden ", change.Path, " ", change.Growth()))
		}
		require.Equal(t, c.want, got, name)
	}
}

func TestPathsThroughLinks(t *testing.T) {
	lib := symlink("lib", "usr/lib")
	for want, layers := range map[string]image{
		"/lib /usr /usr/lib /usr/lib/a":          {{lib, file("lib/a", "")}},
		"/lib /lib/a":                            {{lib}, {file("lib/a", "")}},
		"/b /lib /usr /usr/lib /usr/lib/a":       {{lib, file("usr/lib/a", ""), link("b", "lib/a")}},
		"/a /up":                                 {{symlink("up", "../../.."), file("up/a", "")}},
		"/lib /usr /usr/lib /usr/lib/kept":       {{file("usr/lib/a", ""), file("usr/lib/kept", "")}, {lib, file("lib/.wh.a", "")}},
		"/lib /usr /usr/lib /usr/lib/new":        {{file("usr/lib/a", "")}, {lib, file("lib/new", ""), file("lib/.wh..wh..opq", "")}},
		"/lib /usr /usr/share /usr/share/a /via": {{lib, symlink("via", "lib/../share"), file("via/a", "")}},
	} {
		var paths []string
		for _, f := range merge(t, layers).Files {
			paths = append(paths, f.Path)
		}
		require.Equal(t, want, strings.Join(paths, " "))
	}

	_, err := tryMerge(t, image{{symlink("a", "a"), file("a/b", "")}})
	require.ErrorContains(t, err, "loop of symbolic links")
	long := []item{symlink("a", strings.Repeat("x", 4000))}
	for i := range 20 {
		long = append(long, file(fmt.Sprint("a/", i), ""))
	}
	_, err = tryMerge(t, image{long})
	require.ErrorContains(t, err, "names take more than", "links cannot multiply the memory")
}

func TestDepartures(t *testing.T) {
	lower := []item{file("etc/a", "")}
	setuid := link("b", "a")
	setuid.Mode = 0o4755
	for want, upper := range map[Departure][]item{
		{opaqueRoot, "/", 1}:            {file(opaqueWhiteout, "")},
		{recreatedDirectory, "/etc", 1}: {file(".wh.etc", ""), file("etc/b", "")},
		{linkWithOwnMode, "/b", 1}:      {file("a", ""), setuid},
		{zeroDevice, "/c", 1}:           {{Header: tar.Header{Name: "c", Typeflag: tar.TypeChar}}},
	} {
		require.Equal(t, []Departure{want}, merge(t, image{lower, upper}).Departures)
	}
	ordinary := image{{file(opaqueWhiteout, "")}, lower, {file("etc/"+opaqueWhiteout, ""), file("etc/b", ""), link("c", "etc/b")}, {file(".wh.etc", "")}}
	require.Empty(t, merge(t, ordinary).Departures)
}
