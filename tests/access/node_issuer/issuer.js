// An issuer of OpenID Connect (oidc-provider) with its own pages to log in, which take any name:
// issuer.js PORT CALLBACK. What is not set is as it comes: claims of the profile are told at
// userinfo alone, and the client's secret has to stand in the head.
import Provider from "oidc-provider";

const [port, callback] = process.argv.slice(2);
const provider = new Provider(`http://127.0.0.1:${port}`, {
  clients: [
    {
      client_id: "confman",
      client_secret: "a secret: & more",
      redirect_uris: [callback],
      grant_types: [
        "authorization_code",
        "refresh_token",
        "urn:ietf:params:oauth:grant-type:device_code",
      ],
    },
  ],
  claims: { openid: ["sub"], profile: ["preferred_username", "groups"], email: ["email"] },
  features: { deviceFlow: { enabled: true } },
  cookies: { keys: ["of this test"] },
  findAccount: (_, id) => ({
    accountId: id,
    claims: () => ({ sub: id, preferred_username: `${id}-name`, groups: ["staff"] }),
  }),
});
provider.listen(Number(port), "127.0.0.1", () => process.stdout.write("ready\n"));
