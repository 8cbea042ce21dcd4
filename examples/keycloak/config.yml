# People sign in with Keycloak at https://registry.example.com/login, and get a
# personal password for docker login. Jobs send the token of their service account.
#
# Keycloak needs two clients:
# - "registry", for people, with the redirect URI
#   https://registry.example.com/login/callback/company and, for the groups, a mapper of
#   the type "Group Membership" with the claim name "groups", and with the full path.
#   Without it, /shop/admins and /infra/admins would be the same group.
#   For realm roles instead, set groups to realm_access.roles, and have the mapper
#   "realm roles" of the client scope "roles" add them to the ID token.
# - "ci", for jobs, with service accounts as its only flow, and a mapper of the type
#   "Audience" that includes the client "registry". Its tokens have no audience otherwise.
version: 0.1
http:
  addr: :443
  host: https://registry.example.com
  tls:
    certificate: /etc/elliptics-registry/cert.pem
    key: /etc/elliptics-registry/key.pem
auth:
  oidc:
    - name: jobs                       # the service account of the client "ci" is jobs:ci
      issuer: https://keycloak.example.com/realms/acme
      audience: registry
      claims: {azp: ci}                # the client that has requested the token
      user: azp
    - name: company                    # users are company:ann, groups group:company:/staff
      issuer: https://keycloak.example.com/realms/acme
      audience: registry               # the ID of the client
      clientsecret: registry-secret    # or REGISTRY_AUTH_OIDC_1_CLIENTSECRET
      claims: {azp: registry}
      signin: true
      users: false                     # a rule for "users" does not apply to the realm's accounts
      user: preferred_username
      groups: groups
policy:
  access:
    - name: staff
      repositories: ["**"]
      pull: ["group:company:/staff"]
    - name: jobs
      repositories: ["team/**"]
      push: ["jobs:ci"]
status:
  # Routine events, such as a removed user's client that keeps retrying, are not problems.
  notices: [requests-refused, token-expiring, pull-rule-will-refuse]
storage:
  elliptics:
    embedded: /var/lib/elliptics-registry
