// The service worker: keeps the pages' files, so that they load without a network. It never answers or stores a request
// of the API.
//
// Each load of a page that reaches the service replaces all files at once, so a page doesn't run with the script of
// another version.

const FILES = [
  '/',
  '/merchant',
  '/page.css',
  '/common.js',
  '/person.js',
  '/merchant.js',
  '/icon.svg',
  '/operations.js',
  '/outcomes.js',
  '/shop-requests.js',
  '/reasons.js',
  '/notes.js',
  '/sales.js',
  '/allowance.js',
  '/lean-qr.js',
]
/** How long a customer at the till waits for a network that may never answer. */
const NETWORK_TIMEOUT_MS = 2_500

/** Fetches all files, and replaces the cached files only if each has arrived. */
async function update() {
  const cache = await caches.open('pages')
  const requests = FILES.map((path) => new Request(path, { cache: 'no-cache', redirect: 'error' }))
  await cache.addAll(requests)
}

/** Serves a page from the cache, after updating the cache if the network allows that in time. */
async function openPage(event, path) {
  const timeout = new Promise((resolve) => setTimeout(resolve, NETWORK_TIMEOUT_MS))
  const fetched = fetch(event.request)
  const updated = fetched.then((response) => response.ok && update()).catch(() => {})
  event.waitUntil(updated)
  const response = await Promise.race([fetched.catch(() => {}), timeout])
  // The gateway's denial, or its redirect to a sign-in, must reach the user.
  if (response && !response.ok && response.status < 500) return response
  await Promise.race([updated, timeout])
  return (await caches.match(path)) ?? fetched
}

addEventListener('install', (event) => event.waitUntil(update().then(() => skipWaiting())))
addEventListener('fetch', (event) => {
  const { request } = event
  const { origin, pathname } = new URL(request.url)
  if (request.method !== 'GET' || origin !== location.origin || !FILES.includes(pathname)) return
  if (request.mode === 'navigate') {
    event.respondWith(openPage(event, pathname))
  } else {
    event.respondWith(caches.match(pathname).then((cached) => cached ?? fetch(request)))
  }
})
