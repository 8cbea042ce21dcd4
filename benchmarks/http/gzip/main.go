// Command gzip compresses its standard input with Go's standard library, as most image builders do.
package main

import (
	"bufio"
	"compress/gzip"
	"errors"
	"io"
	"log"
	"os"
)

func main() {
	out := bufio.NewWriter(os.Stdout)
	w := gzip.NewWriter(out)
	_, err := io.Copy(w, os.Stdin)
	if err := errors.Join(err, w.Close(), out.Flush()); err != nil {
		log.Fatal(err)
	}
}
