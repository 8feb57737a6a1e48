// Ports for servers that start later, or that stop and start again.

import { once } from 'node:events';
import { connect, createServer } from 'node:net';

/**
 * A loopback port that the system assigns to nothing else until this process ends. Node.js cannot
 * bind a socket without using it, so an open connection holds the port.
 *
 * @returns {Promise<number>}
 */
export async function reservePort() {
  const server = createServer((holder) => holder.unref());
  await once(server.listen(0, '127.0.0.1'), 'listening');
  const { port } = /** @type {import('node:net').AddressInfo} */ (server.address());
  connect(port, '127.0.0.1').unref();
  await once(server, 'connection');
  server.close();
  return port;
}
