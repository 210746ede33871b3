// The service worker: keeps the pages' files, so that they load without a network. It never answers or stores a request of the API.
//
// Each load of a page that reaches the service replaces all files at once, so a page doesn't run with the script of another version.

const FILES = ['/', '/merchant', '/page.css', '/common.js', '/person.js', '/merchant.js', '/icon.svg']
/** How long a customer at the till waits for a network that may never answer. */
const PATIENCE_MS = 2_500

const update = async () => (await caches.open('pages')).addAll(FILES.map((path) => new Request(path, { cache: 'no-cache', redirect: 'error' })))

async function open(event, path) {
  const late = new Promise((resolve) => setTimeout(resolve, PATIENCE_MS))
  const fetched = fetch(event.request)
  const updated = fetched.then((response) => response.ok && update()).catch(() => {})
  event.waitUntil(updated)
  const response = await Promise.race([fetched.catch(() => {}), late])
  // The gateway's denial, or its redirect to a sign-in.
  if (response && !response.ok && response.status < 500) return response
  await Promise.race([updated, late])
  return (await caches.match(path)) ?? fetched
}

addEventListener('install', (event) => event.waitUntil(update().then(() => skipWaiting())))
addEventListener('fetch', (event) => {
  const { request } = event
  const { origin, pathname } = new URL(request.url)
  if (request.method !== 'GET' || origin !== location.origin || !FILES.includes(pathname)) return
  event.respondWith(request.mode === 'navigate' ? open(event, pathname) : caches.match(pathname).then((kept) => kept ?? fetch(request)))
})
