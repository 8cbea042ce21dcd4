package main

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"
)

// runDrivers compares Distribution's storage drivers with each other and with this registry.
func runDrivers(ctx context.Context, o options, c comparison) error {
	which, err := regexp.Compile(o.servers)
	if err != nil {
		return fmt.Errorf("-servers: %w", err)
	}
	d := drivers{
		stock:     cmp.Or(o.distribution, filepath.Join(c.dir, "distribution")),
		elliptics: cmp.Or(o.driver, filepath.Join(c.dir, "driver")),
		node:      o.ours,
		minio:     cmp.Or(o.minio, "minio"),
		counts:    o.requests,
		distance:  o.distance,
	}
	c.kinds = []kind{distribution(d.stock), d.onMinIO(), d.onGroups("driver", 1)}
	if o.groups > 1 {
		c.kinds = append(c.kinds, d.onGroups(fmt.Sprint("driver-", o.groups), o.groups))
	}
	c.kinds = append(c.kinds, ours("elliptics", o.ours, 1))
	c.kinds = slices.DeleteFunc(c.kinds, func(k kind) bool { return !which.MatchString(k.name) })
	if len(c.kinds) == 0 {
		return fmt.Errorf("-servers: nothing matches %s", o.servers)
	}
	if o.distribution == "" {
		if err := build(ctx, ".", d.stock, "-tags", "s3", "./distribution"); err != nil {
			return err
		}
	}
	if o.driver == "" {
		if err := build(ctx, filepath.Join("..", ".."), d.elliptics, "./examples/distribution"); err != nil {
			return err
		}
	}
	return runComparison(ctx, o, c)
}

// drivers starts Distribution together with the servers of its storage.
type drivers struct {
	stock, elliptics string        // Distribution with its own drivers, and with this project's driver
	node, minio      string        // the programs that store the data
	counts           bool          // whether requests to the storage pass through a relay
	distance         time.Duration // added to each round trip to the storage
}

// onGroups describes Distribution with this project's driver, and one node for each group.
func (d drivers) onGroups(name string, groups int) kind {
	return kind{name, func(ctx context.Context, with setup) (*server, error) {
		s := &server{}
		var nodes, numbers []string
		for g := 1; g <= groups; g++ {
			addr, err := s.startNode(with, d.node, fmt.Sprint(g))
			if err == nil {
				addr, err = d.through(s, addr, skipEllipticsRequest)
			}
			if err != nil {
				return nil, errors.Join(err, s.stop())
			}
			nodes = append(nodes, addr+":2")
			numbers = append(numbers, fmt.Sprint(g))
		}
		// A route list would lead the driver past the relays.
		storage := fmt.Sprintf("elliptics: {nodes: [%s], groups: [%s], nodeflags: [no_route_list]}\n", strings.Join(nodes, ", "), strings.Join(numbers, ", "))
		return s, s.serveDistribution(ctx, with, storage, d.elliptics)
	}}
}

// onMinIO describes Distribution with its s3 driver. Redirects are off, so that every driver sends
// the layers itself.
func (d drivers) onMinIO() kind {
	return kind{"s3", func(ctx context.Context, with setup) (*server, error) {
		data := filepath.Join(with.dir, "minio")
		if err := os.MkdirAll(filepath.Join(data, "images"), 0o700); err != nil { // the bucket
			return nil, err
		}
		addr, err := freeAddress()
		if err != nil {
			return nil, err
		}
		key := rand.Text()
		env := []string{"HOME=" + with.dir, "MINIO_ROOT_USER=benchmark", "MINIO_ROOT_PASSWORD=" + key, "MINIO_UPDATE=off", "MINIO_BROWSER=off"}
		p, err := startProcess(with.dir, "minio", env, d.minio, "server", "--address", addr, data)
		if err != nil {
			return nil, err
		}
		s := &server{processes: []*process{p}}
		if err := awaitMinIO(ctx, addr); err != nil {
			return nil, errors.Join(fmt.Errorf("MinIO has not started: %w\n%s", err, p.tail()), s.stop())
		}
		endpoint, err := d.through(s, addr, skipHTTPRequest)
		if err != nil {
			return nil, errors.Join(err, s.stop())
		}
		storage := fmt.Sprintf("s3: {regionendpoint: \"http://%s\", forcepathstyle: true, region: us-east-1, bucket: images, accesskey: benchmark, secretkey: %q}\n", endpoint, key)
		return s, s.serveDistribution(ctx, with, storage+"  redirect: {disable: true}\n", d.stock)
	}}
}

// awaitMinIO must precede the driver's first request, because a server that is starting tells the
// driver to retry a minute later.
func awaitMinIO(ctx context.Context, addr string) error {
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+addr+"/minio/health/cluster", nil)
	if err != nil {
		return err
	}
	for ctx.Err() == nil {
		if response, err := http.DefaultClient.Do(request); err == nil {
			_ = response.Body.Close()
			if response.StatusCode == http.StatusOK {
				return nil
			}
		}
		time.Sleep(50 * time.Millisecond)
	}
	return ctx.Err()
}

// through returns the address at which the registry reaches a storage server.
func (d drivers) through(s *server, addr string, skip skipRequest) (string, error) {
	if !d.counts && d.distance == 0 {
		return addr, nil
	}
	r, err := startRelay(addr, skip, d.distance)
	if err != nil {
		return "", err
	}
	s.relays = append(s.relays, r)
	return r.listener.Addr().String(), nil
}
