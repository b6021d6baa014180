// Buttons that copy the command beside them. Where the clipboard is closed, the command is left selected.
document.documentElement.dataset.script = '';
document.addEventListener('click', async (event) => {
  const button = event.target.closest('[data-copy]');
  if (!button) return;
  const code = button.previousElementSibling;
  getSelection().selectAllChildren(code);
  try {
    await navigator.clipboard.writeText(code.textContent);
    button.textContent = document.body.dataset.copied;
  } catch {
    button.title = code.textContent;
  }
});
