# .github/workflows/publish.yml of the repository acme/shop
name: publish
on:
  push:
    branches: [main]
permissions:
  contents: read
  id-token: write # the job may ask GitHub for a token
env:
  REGISTRY: registry.example.com
jobs:
  publish:
    runs-on: ubuntu-latest
    steps:
      - uses: actions/checkout@v7
      # GitHub's token lasts five minutes; the registry exchanges it for one that lasts an hour.
      - name: Log in
        shell: bash
        run: |
          curl -sSf -H "Authorization: bearer $ACTIONS_ID_TOKEN_REQUEST_TOKEN" "$ACTIONS_ID_TOKEN_REQUEST_URL&audience=$REGISTRY" |
            jq -r .value |
            curl -sSf --data-binary @- "https://$REGISTRY/login/exchange" |
            docker login "$REGISTRY" -u "$GITHUB_REPOSITORY" --password-stdin
      - name: Build and push
        shell: bash
        run: |
          docker build -t "$REGISTRY/shop/app:$GITHUB_SHA" .
          docker push "$REGISTRY/shop/app:$GITHUB_SHA"
