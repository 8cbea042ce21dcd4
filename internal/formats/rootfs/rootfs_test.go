package rootfs

import (
	"archive/tar"
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"path"
	"slices"
	"strings"
	"testing"
	"testing/iotest"

	"github.com/klauspost/compress/gzip"
	"github.com/klauspost/compress/zstd"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/seedtest"
)

var testLimits = Limits{Entries: 1000, NameBytes: 64 << 10, Window: 1 << 20}

type item struct {
	tar.Header
	content string
}

func file(name, content string) item {
	return item{Header: tar.Header{Name: name, Typeflag: tar.TypeReg}, content: content}
}

func archive(t testing.TB, items ...item) []byte {
	var b bytes.Buffer
	w := tar.NewWriter(&b)
	for _, i := range items {
		i.Size = int64(len(i.content))
		require.NoError(t, w.WriteHeader(&i.Header))
		_, err := io.WriteString(w, i.content)
		require.NoError(t, err)
	}
	require.NoError(t, w.Close())
	return b.Bytes()
}

func gzipped(t testing.TB, content []byte) []byte {
	var b bytes.Buffer
	w, err := gzip.NewWriterLevel(&b, gzip.StatelessCompression)
	require.NoError(t, err)
	_, err = w.Write(content)
	require.NoError(t, errors.Join(err, w.Close()))
	return b.Bytes()
}

func zstdCompressed(t testing.TB, content []byte, window int) []byte {
	var b bytes.Buffer
	w, err := zstd.NewWriter(&b, zstd.WithWindowSize(window), zstd.WithEncoderConcurrency(1), zstd.WithEncoderLevel(zstd.SpeedFastest))
	require.NoError(t, err)
	_, err = w.Write(content)
	require.NoError(t, errors.Join(err, w.Close()))
	return b.Bytes()
}

func unlimited(Usage) error { return nil }

func read(ctx context.Context, blob []byte) (Layer, error) {
	return ReadLayer(ctx, bytes.NewReader(blob), int64(len(blob)), testLimits, unlimited)
}

// model is a file system as a flat map. Hard links share their item.
type model struct {
	names   map[string]modelName
	created int
	written int64 // the size of all content in the layers
}

type modelName struct {
	*item
	layer, created int
}

func (m *model) removeBelow(directory string) {
	maps.DeleteFunc(m.names, func(name string, _ modelName) bool { return strings.HasPrefix(name, directory) })
}

func (m *model) put(name string, i *item, layer int) {
	if i.Typeflag != tar.TypeDir {
		m.removeBelow(name + "/")
	}
	m.created++
	m.names[name] = modelName{i, layer, m.created}
}

// locate replaces one link of the layer after the other with its target. It fails for a loop.
func (m *model) locate(name string, layer int) (string, bool) {
	for links, end := 0, 1; end < len(name); end++ {
		if n, exists := m.names[name[:end]]; name[end] == '/' && exists && n.layer == layer && n.Typeflag == tar.TypeSymlink {
			from := path.Dir(name[:end])
			if path.IsAbs(n.Linkname) {
				from = "/"
			}
			name = path.Join(from, n.Linkname, name[end:])
			end = 0
			links++
		}
		if links > maxLinks {
			return "", false
		}
	}
	return name, true
}

func randomPath(random *rand.Rand) (name string) {
	for range 1 + random.IntN(3) {
		name += "/" + []string{"a", "a.b", "a0", "\xff\n"}[random.IntN(4)]
	}
	return name
}

// addLayer applies random changes, and returns them as a layer with its whiteouts mixed in.
func (m *model) addLayer(random *rand.Rand, layer int) (items []item) {
	var whiteouts []item
	for range random.IntN(3) {
		name := randomPath(random)
		directory, base := path.Split(name)
		if random.IntN(3) == 0 {
			whiteouts = append(whiteouts, file(directory+".wh..wh..opq", ""))
			m.removeBelow(directory)
		} else {
			whiteouts = append(whiteouts, file(directory+".wh."+base, ""))
			m.removeBelow(name + "/")
			delete(m.names, name)
		}
	}
	for range random.IntN(12) {
		name := randomPath(random)
		i := item{Header: tar.Header{Name: []string{".", "", "../x/.."}[random.IntN(3)] + name, Mode: []int64{0o755, 0o4755}[random.IntN(2)], Uid: random.IntN(2), Gid: random.IntN(2)}}
		shared := &i
		name, ok := m.locate(name, layer)
		if !ok {
			continue
		}
		files := slices.DeleteFunc(slices.Sorted(maps.Keys(m.names)), func(name string) bool { return m.names[name].Typeflag == tar.TypeDir })
		switch kind := random.IntN(6); {
		case kind == 0:
			i.Typeflag = tar.TypeDir
		case kind == 1:
			i.Typeflag = tar.TypeSymlink
			i.Linkname = []string{"", ".", "..", "../../.."}[random.IntN(4)] + randomPath(random)
		case kind == 2 && len(files) > 0:
			target := files[random.IntN(len(files))]
			i.Typeflag = tar.TypeLink
			i.Linkname = target[1:]
			shared = m.names[target].item
		default:
			i.Typeflag = tar.TypeReg
			i.content = []string{"", "x", "y", "long"}[random.IntN(4)]
			m.written += int64(len(i.content))
		}
		for end := 1; end < len(name); end++ {
			if old, exists := m.names[name[:end]]; name[end] == '/' && (!exists || old.Typeflag != tar.TypeDir) {
				m.put(name[:end], &item{Header: tar.Header{Typeflag: tar.TypeDir, Mode: 0o755}}, layer)
			}
		}
		m.put(name, shared, layer)
		items = append(items, i)
	}
	// TestPathsThroughLinks has the whiteouts that follow a link.
	for _, w := range whiteouts {
		firstLink := slices.IndexFunc(items, func(i item) bool { return i.Typeflag == tar.TypeSymlink || i.Typeflag == tar.TypeLink })
		if firstLink < 0 {
			firstLink = len(items)
		}
		items = slices.Insert(items, random.IntN(firstLink+1), w)
	}
	return items
}

// description holds everything about a path that a comparison must notice.
type description struct {
	kind                    Type
	link, hardLink, content string
	size, mode              int64
	uid, gid                int
}

func (m *model) describe() map[string]description {
	all := make(map[string]description)
	for name, n := range m.names {
		d := description{kind: types[n.Typeflag], link: n.Linkname, content: n.content, size: int64(len(n.content)), mode: n.Mode, uid: n.Uid, gid: n.Gid}
		for other, o := range m.names {
			if o.item == n.item && o.created < m.names[cmp.Or(d.hardLink, name)].created {
				d.hardLink = other
				d.size = 0
			}
		}
		all[name] = d
	}
	return all
}

func TestModel(t *testing.T) {
	longtest.SkipConcurrent(t)
	seedtest.Run(t, "seed", 0, 150, func(t *testing.T, seed uint64) {
		random := rand.New(rand.NewPCG(seed, 0))
		m := &model{names: make(map[string]modelName)}
		var layers []Layer
		before, described := new(FS), m.describe()
		var writtenBefore int64
		for number := range 5 {
			blob := archive(t, m.addLayer(random, number)...)
			switch random.IntN(4) {
			case 0:
				blob = gzipped(t, blob)
			case 1:
				blob = zstdCompressed(t, blob, 1<<10)
			}
			layer, err := read(t.Context(), blob)
			require.NoError(t, err)
			layers = append(layers, layer)
			fs, err := Merge(t.Context(), layers, testLimits)
			require.NoError(t, err)

			want := m.describe()
			require.Len(t, fs.Files, len(want))
			var total int64
			for name, d := range want {
				f := fs.Find(name)
				require.NotNil(t, f, name)
				require.Equal(t, d, description{f.Type, f.Link, f.HardLink, d.content, f.Size, int64(f.Mode), int(f.UID), int(f.GID)}, name)
				require.Equal(t, m.names[name].layer, f.Layer, name)
				below := slices.DeleteFunc(slices.Clone(fs.Files), func(f File) bool { return !strings.HasPrefix(f.Path, name+"/") })
				require.Equal(t, below, fs.Below(name+"/"))
				total += f.Size
				require.Equal(t, sizeOf(below), fs.SizeBelow(name+"/"))
			}
			for _, h := range fs.Hidden {
				require.LessOrEqual(t, h.Layer, h.By)
				total += h.Size
			}
			require.Equal(t, m.written, total, "all content is either visible or hidden")

			comparison := Compare(before, fs)
			require.Equal(t, m.written-writtenBefore, growthOf(comparison))
			growth := make(map[string]int64)
			for _, c := range comparison.Changes {
				growth[c.Path()] = c.Growth()
			}
			linked := make(map[string]bool)
			for _, all := range []map[string]description{want, described} {
				for name, d := range all {
					if d.hardLink != "" {
						linked[name] = true
						linked[d.hardLink] = true
					}
				}
			}
			for _, name := range slices.Concat(slices.Collect(maps.Keys(want)), slices.Collect(maps.Keys(described))) {
				now, then := want[name], described[name]
				_, isListed := growth[name]
				if !linked[name] {
					require.Equal(t, now != then, isListed, name)
					require.Equal(t, now.size-then.size, growth[name], name)
				}
				now.hardLink = then.hardLink
				now.size = then.size
				require.True(t, isListed || now == then, name)
			}
			before, described = fs, want
			writtenBefore = m.written
		}
	})
}

func sizeOf(files []File) (bytes int64) {
	for _, f := range files {
		bytes += f.Size
	}
	return bytes
}

// declared returns the header of a file without its content.
func declared(t testing.TB, header tar.Header) []byte {
	var b bytes.Buffer
	require.NoError(t, tar.NewWriter(&b).WriteHeader(&header))
	return b.Bytes()
}

// sparse returns an archive with a file that is one hole. The writer of package tar refuses the
// records for that, so they are renamed afterwards.
func sparse(t testing.TB, size int64) []byte {
	records := map[string]string{"ABC.sparse.size": fmt.Sprint(size), "ABC.sparse.numblocks": "1", "ABC.sparse.map": "0,0"}
	return bytes.ReplaceAll(archive(t, item{Header: tar.Header{Name: "hole", PAXRecords: records}}), []byte("ABC.sparse"), []byte("GNU.sparse"))
}

func TestRefusals(t *testing.T) {
	valid := gzipped(t, archive(t, file("a", "content")))
	wrongChecksum := slices.Clone(valid)
	wrongChecksum[len(valid)-5]++
	padding := zstdCompressed(t, make([]byte, 16<<20), 1<<20)
	for _, c := range []struct {
		reason string
		blob   []byte
	}{
		{"more than 1,000 entries", archive(t, slices.Repeat([]item{file("a", "")}, 1001)...)},
		{"names take more than 64 KiB", archive(t, slices.Repeat([]item{file(strings.Repeat("a", maxName), "")}, 17)...)},
		{"a name of more than 4.0 KiB", archive(t, file(strings.Repeat("a", maxName+1), ""))},
		{"unpacks to more than 1.0 GiB", declared(t, tar.Header{Name: "bomb", Size: 2 << 30})},
		{"unpacks to more than 1.0 GiB", sparse(t, 1<<63-1)},
		{"unpacks to more than", bytes.Repeat(padding, 100)},
		{"zstd window of more than 1.0 MiB", zstdCompressed(t, make([]byte, 4<<20), 2<<20)},
		{"damaged", valid[:len(valid)/2]},
		{"damaged", wrongChecksum},
		{"damaged", []byte("text")},
	} {
		_, err := read(t.Context(), c.blob)
		require.ErrorContains(t, err, c.reason)
		require.ErrorAs(t, err, new(Refusal))
	}
	for reason, i := range map[string]item{
		"more than 1,000 entries": file(strings.Repeat("a/", 1001)+"a", ""),
		"points to no file":       {Header: tar.Header{Name: "a", Typeflag: tar.TypeLink, Linkname: "missing"}},
	} {
		layer, err := read(t.Context(), archive(t, i))
		require.NoError(t, err)
		_, err = Merge(t.Context(), []Layer{layer}, testLimits)
		require.ErrorContains(t, err, reason)
	}
}

func TestSparseFileEqualsItsZeros(t *testing.T) {
	holes, err := read(t.Context(), sparse(t, 5000))
	require.NoError(t, err)
	zeros, err := read(t.Context(), archive(t, file("hole", string(make([]byte, 5000)))))
	require.NoError(t, err)
	require.Equal(t, zeros, holes)
}

// A failure of the storage is not a Refusal, which callers would remember.
func TestFailuresAreNotRefusals(t *testing.T) {
	failures := []error{fmt.Errorf("a chunk is missing: %w", io.ErrUnexpectedEOF), fmt.Errorf("the connection was closed: %w", io.EOF)}
	plain := archive(t, file("a", "content"))
	for _, blob := range [][]byte{plain, gzipped(t, plain), zstdCompressed(t, plain, 1<<10)} {
		for end := range min(len(blob), 600) {
			for _, failure := range failures {
				_, err := ReadLayer(t.Context(), io.MultiReader(bytes.NewReader(blob[:end]), iotest.ErrReader(failure)), int64(len(blob)), testLimits, unlimited)
				require.Equal(t, failure, err, end)
			}
		}
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	_, err := read(ctx, plain)
	require.ErrorIs(t, err, context.Canceled)
}

func FuzzLayer(f *testing.F) {
	plain := archive(f, file("a/b", "content"), file("a/.wh.b", ""), item{Header: tar.Header{Name: "a", Typeflag: tar.TypeLink, Linkname: "a/b"}})
	f.Add(plain)
	f.Add(gzipped(f, plain))
	f.Add(zstdCompressed(f, plain, 1<<10))
	f.Fuzz(func(t *testing.T, blob []byte) {
		layer, err := read(t.Context(), blob)
		var fs *FS
		if err == nil {
			fs, err = Merge(t.Context(), []Layer{layer, layer}, testLimits)
		}
		if err != nil {
			require.ErrorAs(t, err, new(Refusal))
			return
		}
		for _, f := range fs.Files {
			if parent := path.Dir(f.Path); parent != "/" {
				require.Equal(t, Directory, fs.Find(parent).Type)
			}
		}
	})
}
