// npm's consul against the door for Consul's clients: it registers, watches, keeps keys and locks,
// and goes on through a restart: it asks for one by the line "restart", and reads a line when it
// is done.
// PORT: of the door.
'use strict'
const assert = require('assert')
const readline = require('readline')

const Consul = require('consul')
const consul = new Consul({ host: '127.0.0.1', port: process.env.PORT })
const input = readline.createInterface({ input: process.stdin })[Symbol.asyncIterator]()
const SOON_MS = 10000
let passed = 0
let failed = 0

async function test (name, body) {
  try {
    await body()
    passed++
  } catch (e) {
    failed++
    console.log(name + ': ' + e.stack)
  }
}

// What a watch has told so far; until(ports) waits for that answer.
function follow (service) {
  const watch = consul.watch({
    method: consul.health.service,
    options: { service, passing: true, wait: '20s' },
    backoffFactor: 20,
    backoffMax: 200
  })
  const told = []
  let heard = () => {}
  watch.on('change', (data) => {
    told.push(data.map((e) => e.Service.Port).sort())
    heard()
  })
  watch.on('error', () => {}) // while the server restarts
  const until = (ports) => new Promise((resolve, reject) => {
    const late = setTimeout(() => reject(new Error(`not ${ports} but ${JSON.stringify(told)}`)),
      SOON_MS)
    heard = () => {
      if (JSON.stringify(told[told.length - 1]) !== JSON.stringify(ports)) return
      clearTimeout(late)
      resolve()
    }
    heard()
  })
  return { told, until, end: () => watch.end() }
}

async function main () {
  const shop = follow('shop')
  const register = (port) => consul.agent.service.register({
    name: 'shop', id: 'shop-' + port, port, tags: ['v1'], check: { ttl: '30s' }
  })

  await test('it registers, and a watch hears of it', async () => {
    await shop.until([])
    await register(1)
    await consul.agent.check.pass({ id: 'service:shop-1' })
    await shop.until([1])
    assert.deepStrictEqual((await consul.catalog.service.list()).shop, ['v1'])
    assert.strictEqual((await consul.agent.service.list())['shop-1'].Port, 1)
  })
  await test('keys and locks', async () => {
    const { ID: session } = await consul.session.create({ ttl: '10s', lockdelay: '0s' })
    assert.strictEqual(await consul.kv.set({ key: 'a/b', value: 'x', acquire: session }), true)
    assert.strictEqual((await consul.kv.get('a/b')).Session, session)
    assert.ok(!await consul.kv.set({ key: 'a/b', value: 'y', cas: '1' }))
    assert.deepStrictEqual(await consul.kv.keys('a/'), ['a/b'])
    await consul.transaction.create([{ KV: { Verb: 'set', Key: 'a/c', Value: 'eg==' } }])
    assert.strictEqual((await consul.kv.get('a/c')).Value, 'z')
    await consul.session.destroy(session)
  })
  await test('a restart', async () => {
    const before = shop.told.length
    console.log('restart')
    await input.next()
    await register(2)
    await consul.agent.check.pass('service:shop-2')
    await shop.until([1, 2])
    assert.ok(shop.told.slice(before).every((ports) => ports.includes(1)), 'shop-1 was gone')
    await consul.agent.service.deregister('shop-1')
    await shop.until([2])
  })
  await test('maintenance', async () => {
    await consul.agent.service.maintenance({ id: 'shop-2', enable: true })
    await shop.until([])
  })
  shop.end()
  console.log(`${passed} passed, ${failed} failed`)
  process.exit(failed ? 1 : 0)
}

main()
