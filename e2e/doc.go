// Package e2e tests the real binary with real clients: Docker, podman, buildah, containerd, skopeo,
// crane, oras, regctl, helm, notation, and the OCI conformance suite. It also injects faults:
// killed processes, lost nodes, and full disks. The package contains only tests. They need the
// build tag e2e, root, and the programs that e2e_programs in .ci/run installs, such as dockerd,
// podman, cosign, garage, and minio:
//
//	go test -tags e2e ./e2e
//
// A test whose requirements are missing fails. The randomized tests are short by default. The
// following command starts a long run of TestChaos, whose faults can be reproduced from the seed:
//
//	E2E_CHAOS=10m go test -tags e2e -timeout 30m -v -run 'TestChaos$' ./e2e
//
// The following command starts long runs of TestDamagedDataDirectory and of TestDiskThatFails,
// which injects errors through a FUSE file system (tools/faultfs):
//
//	E2E_DAMAGE=1000 E2E_DISK=200 go test -tags e2e -timeout 2h -v -run 'DamagedData|DiskThatFails' ./e2e
//
// E2E_EVICTION=1024 gives the disks of TestEvictionHoldsTenDisks that size in MiB.
// E2E_RECOVERY=100 sets the number of disks that the tests TestDiskIsLost... destroy.
//
// TestLife takes E2E_LIFE and E2E_LIFE_SEED in the same way. TestChaosGroups and TestChaosCluster
// run separately, through "make chaos". The flag -program makes any test use an existing binary.
package e2e
