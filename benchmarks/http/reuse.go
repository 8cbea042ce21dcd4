package main

import (
	"context"
	"errors"
	"os"
)

// reuse wraps the given kinds so that each registry starts only once and then serves all
// measurements. This saves time, because forming and stopping a cluster takes longer than most
// benchmarks. The registries keep their data below dir, and run until the caller calls stop.
func reuse(kinds []kind, dir string) (reused []kind, stop func() error) {
	started := make([]*server, len(kinds))
	for i, k := range kinds {
		reused = append(reused, kind{k.name, func(ctx context.Context, with setup) (*server, error) {
			if with != (setup{dir: with.dir, cert: with.cert}) {
				return nil, errors.ErrUnsupported
			}
			if started[i] == nil {
				store, err := os.MkdirTemp(dir, "reused-")
				if err != nil {
					return nil, err
				}
				s, err := k.start(ctx, setup{dir: store, cert: with.cert})
				if err != nil {
					return nil, err
				}
				started[i] = s
			}
			return &server{url: started[i].url, processes: started[i].processes, relays: started[i].relays, shared: true}, nil
		}})
	}
	return reused, func() (err error) {
		for _, s := range started {
			if s != nil {
				err = errors.Join(err, s.stop())
			}
		}
		return err
	}
}
