// npm's eureka-js-client: registers itself as "npm", and prints the ports of the service "shop"
// whenever they change. EUREKA: the address; PORT: its own.
'use strict'
const { Eureka } = require('eureka-js-client')

const client = new Eureka({
  shouldUseDelta: true,
  eureka: {
    serviceUrls: { default: [process.env.EUREKA + 'apps/'] },
    heartbeatInterval: 300,
    registryFetchInterval: 300,
    requestRetryDelay: 100
  },
  instance: {
    app: 'npm',
    hostName: '127.0.0.1',
    ipAddr: '127.0.0.1',
    port: { $: Number(process.env.PORT), '@enabled': true },
    vipAddress: 'npm',
    dataCenterInfo: {
      '@class': 'com.netflix.appinfo.InstanceInfo$DefaultDataCenterInfo',
      name: 'MyOwn'
    }
  }
})
let told
client.logger.level('error')
setInterval(() => {
  const now = JSON.stringify(client.getInstancesByVipAddress('shop').map((i) => i.port.$).sort())
  if (now !== told) console.log(now)
  told = now
}, 100)
client.start()
process.on('SIGTERM', () => client.stop(() => process.exit(0)))
