// Finds why a user gets a variant, and proposes a change. mcp_clients.py looks at what it prints.
import { Client } from '@modelcontextprotocol/sdk/client/index.js'
import { StreamableHTTPClientTransport } from '@modelcontextprotocol/sdk/client/streamableHttp.js'

async function main () {
  const headers = { authorization: 'Bearer ' + process.env.TOKEN }
  const client = new Client({ name: 'test', version: '1' })
  const options = { requestInit: { headers } }
  await client.connect(new StreamableHTTPClientTransport(new URL(process.env.MCP), options))

  async function ask (name, args) {
    const answer = await client.callTool({ name, arguments: args })
    if (answer.isError) throw new Error(answer.content[0].text)
    return answer.structuredContent
  }

  const why = await ask('explain_flag', { name: 'checkout', context: { targetingKey: 'ann' } })
  const draft = await ask('propose_change', {
    title: 'more for ann',
    change_log: 'she asked',
    changes: [{ key: 'shop/limit', value: 60, type: 'number' }]
  })
  const tools = (await client.listTools()).tools.length
  console.log(JSON.stringify({ tools, why, draft: draft.id }))
  await client.close()
}

main()
