// Evaluates flags with flagd's rpc and in-process providers, given only a project's key, and prints
// the results of each.
'use strict';
const grpc = require('@grpc/grpc-js');
const { OpenFeature } = require('@openfeature/server-sdk');
const { FlagdProvider } = require('@openfeature/flagd-provider');

// This provider has no option for credentials, so the key is added to every gRPC call.
const { toHttp2Headers } = grpc.Metadata.prototype;
grpc.Metadata.prototype.toHttp2Headers = function withKey() {
  return { ...toHttp2Headers.call(this), authorization: `Bearer ${process.env.KEY}` };
};

async function evaluate(options, index) {
  await OpenFeature.setProviderAndWait(String(index), new FlagdProvider({
    host: '127.0.0.1', port: Number(process.env.PORT), deadlineMs: 20000, ...options,
  }));
  const client = OpenFeature.getClient(String(index));
  const names = ['web.on', 'web.inherited', 'pay.hidden', ...Array(100).fill('web.half')];
  return Promise.all(names.map(
    (name, i) => client.getBooleanValue(name, false, { targetingKey: `user-${i}` })));
}

const providers = [
  { resolverType: 'rpc' },
  { resolverType: 'in-process' },
  { resolverType: 'in-process', selector: 'bucketing=flagd2' }, // the hash of this provider
];
Promise.all(providers.map(evaluate)).then((results) => {
  console.log(JSON.stringify(results));
  process.exit(0);
});
