// Starts converse.js for the server that this page is from. The server fills in its first host and the origins of its uploads.
const { host, uploadOrigins } = __SETTINGS__;
const address = (path) => new URL(path, document.baseURI).href;
// The Content-Security-Policy blocks media from elsewhere. With this list they appear as links instead of broken images.
const mediaDomains = [location.href, ...uploadOrigins].map((url) => new URL(url).hostname);

converse.initialize({
  allowed_audio_domains: mediaDomains,
  allowed_image_domains: mediaDomains,
  allowed_video_domains: mediaDomains,
  assets_path: address("converse/"),
  authentication: "login",
  autocomplete_providers_url: "",
  bosh_service_url: address("http-bind"),
  default_domain: host,
  discover_connection_methods: false,
  embed_3rd_party_media_players: false,
  muc_domain: `conference.${host}`,
  // The default is a third party, reached through the XMPP stream where the policy does not apply. Our host refuses the search,
  // which yields no suggestions. An empty value would remove the field for the room's address.
  muc_search_service: host,
  show_client_info: false,
  theme: "classic",
  view_mode: "fullscreen",
  websocket_url: address("xmpp-websocket").replace(/^http/, "ws"),
  xmpp_providers_url: "",
});
