# .github/workflows/test.yml. Runs a registry for the duration of a job, for
# images that are not published yet. Signing, multi-platform builds, and test
# clusters need one. The same commands work in other CI systems.
name: test
on: push
permissions:
  contents: read
env:
  REGISTRY_IMAGE: ghcr.io/acme/elliptics-registry:1.0 # where you have pushed it
jobs:
  image:
    runs-on: ubuntu-latest
    steps:
      - uses: actions/checkout@v7
      - name: Start a registry
        run: |
          docker run -d --name registry --network host -e REGISTRY_HTTP_ADDR=127.0.0.1:5000 "$REGISTRY_IMAGE"
          curl -sSf --retry 10 --retry-connrefused http://localhost:5000/v2/
      - name: Build and push
        run: |
          docker build -t localhost:5000/app:test .
          docker push localhost:5000/app:test
      - name: Run what was pushed
        run: |
          docker rmi localhost:5000/app:test
          docker run --rm localhost:5000/app:test
      - name: Show the log of the registry
        if: always()
        run: docker logs registry
